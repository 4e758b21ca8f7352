import { setFlagsFromString } from 'node:v8'

/**
 * V8 allocates an object in the old generation if most earlier objects from the same line of code have survived a collection.
 * One long pipeline causes that for the objects of a call. From then on, every finished call stays reachable from such an
 * object until the next full collection and is copied twice, and each of these decisions discards optimized code.
 *
 * The setting applies to the whole process.
 */
export function keepCallsInYoungGeneration(): void {
  setFlagsFromString('--no-allocation-site-pretenuring')
}

/**
 * Node.js defines these globals with getters, which V8 cannot inline, so each use costs a call. As plain properties, they
 * are constants in optimized code. They keep their values and stay writable.
 */
export function inlineGlobals(): void {
  for (const name of ['Buffer', 'performance', 'process'] as const)
    Object.defineProperty(globalThis, name, { value: globalThis[name], writable: true })
}
