// The page's place is in the address after the #, so links, reloads and the back button work.

import { useEffect, useState } from './preact.js';

/** The address of a page, such as `link('topics', name)`. */
export const link = (...parts) => `#/${parts.map(encodeURIComponent).join('/')}`;

export function go(...parts) {
  location.hash = link(...parts);
}

function current() {
  try {
    return location.hash.slice(2).split('?')[0].split('/').map(decodeURIComponent);
  } catch {
    return [''];
  }
}

/** The parts of the current address. */
export function useRoute() {
  const [route, setRoute] = useState(current);
  useEffect(() => {
    const follow = () => setRoute(current());
    addEventListener('hashchange', follow);
    return () => removeEventListener('hashchange', follow);
  }, []);
  return route;
}

const parameters = () => Object.fromEntries(new URLSearchParams(location.hash.split('?')[1]));

/** The parameters at the end of the address, and the function that replaces them. */
export function useParameters() {
  const [all, setAll] = useState(parameters);
  useEffect(() => {
    const follow = () => setAll(parameters());
    addEventListener('hashchange', follow);
    return () => removeEventListener('hashchange', follow);
  }, []);
  function replace(next) {
    const text = String(new URLSearchParams(next));
    history.pushState(null, '', location.hash.split('?')[0] + (text && `?${text}`));
    setAll(parameters());
  }
  return [all, replace];
}
