/**
 * A broken invariant means a bug in the program, not bad input. Continuing could lose or corrupt data, so the process
 * crashes with the message. Expected failures, such as bad input or a full disk, use RoundhouseError instead.
 */
export class BrokenInvariant extends Error {
  override readonly name = 'BrokenInvariant'
}

/**
 * Throws BrokenInvariant unless `condition` holds. Only the top-level handler of the process catches it. On hot paths,
 * pass an interpolated message as a function, because building it would cost more than the check.
 */
export function assert(condition: unknown, message: string | (() => string)): asserts condition {
  if (!condition) throw new BrokenInvariant(typeof message === 'string' ? message : message())
}
