// The global functions that differ in a component.

import { log } from './kernel.ts';

/** Adds `console`, and replaces two functions that would abort, or differ between instances. */
export function replaceGlobals(): void {
  const write = (...values: unknown[]): void => log.write(values.join(' ').toWellFormed());
  Object.assign(globalThis, { console: { log: write, info: write, warn: write, error: write } });
  Date.now = () => {
    throw new Error('a plugin has no Date.now(): use cx.now or clock.now()');
  };
  Math.random = () => {
    throw new Error('a plugin has no Math.random(): use cx.random(), or the seed of a plan');
  };
}
