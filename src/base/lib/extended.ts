/**
 * `{ ...base, ...more }` for a frequent path. On Node.js 20, a literal that starts with a spread and then adds a key gets a
 * hidden class of its own every time. That takes 3 µs, and makes all code that reads such objects megamorphic. A literal
 * is not affected if the spread is not its first element, or if it only replaces keys.
 */
export function extended<Base extends object, More extends object>(base: Base, more: More): Base & More {
  return Object.assign({}, base, more)
}
