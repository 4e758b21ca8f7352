/**
 * Invariants. A broken one means that the program is wrong, not its input: going on could lose or invent data, so the
 * process dies with the message. Expected trouble (bad input, a full disk) is a RoundhouseError instead.
 */
export class BrokenInvariant extends Error {
  override readonly name = 'BrokenInvariant'
}

/**
 * Throws BrokenInvariant unless `condition` holds. Only the process's last handler catches it. On the way of every write, a
 * message with numbers in it is given as a function: to make it would cost more than the check.
 */
export function assert(condition: unknown, message: string | (() => string)): asserts condition {
  if (!condition) throw new BrokenInvariant(typeof message === 'string' ? message : message())
}
