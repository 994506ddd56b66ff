// The types of what the console uses of Preact and htm. Their bundle has none.

/** What `html` returns, and all else that a component may have as its children. */
export type Markup = unknown;

export function html(strings: TemplateStringsArray, ...values: unknown[]): Markup;
export function useState<T>(initial: T): [T, (next: T) => void];
export function useState<T>(): [T | undefined, (next?: T) => void];
export function useRef<T>(): { current: T | undefined };
export function useLayoutEffect(effect: () => void | (() => void), inputs: unknown[]): void;
