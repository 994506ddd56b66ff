// Preact and htm, under a short name. Both insert data as text, never as markup.
export * from './vendor/standalone.module.js';
