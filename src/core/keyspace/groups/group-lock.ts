/**
 * The lock that a transaction with GROUP.MOVE holds on a whole group. Every access to a group starts by loading its row, which
 * checks this lock, and sweeps pass over a locked group. The member therefore still owns its partitions when the piece is applied.
 */
export const groupLock = (name: string): string => `\0group ${name}`
