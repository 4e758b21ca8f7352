/**
 * What work costs the main thread, in microseconds. A node's load (cluster/node/control/load-meter.ts) and the time of a call in `top`
 * (cluster/node/top) are both sums of these prices, plus the time in script threads. Clients' shares (wire/shared/fair-shares.ts) rest on estimates
 * from them. Unlike a clock, prices include no wait, and do not blame a call for a garbage collection. The benchmark suite `load-estimate`
 * compares the load with CPU time.
 */
export const prices = {
  entry: 40,
  entryByte: 0.001,
  row: 8,
  sentEntry: 50,
  sentByte: 0.003,
  write: 35,
  read: 18,
  readArgument: 2,
  readItem: 0.3,
  readByte: 0.001,
  /** What a command visits without naming or returning it. */
  visitedRow: 2,
  visitedByte: 0.0005,
  step: 0.01,
  forward: 60,
  /** What a write across shards adds to the steps that its caller waits for: splitting, locking, and finishing each piece later. */
  piece: 80,
  pieceCommand: 30,
  pieceKey: 20,
  /** A published message for one subscriber. */
  delivery: 0.3,
  deliveredByte: 0.001,
  /** The write that carries a batch of messages to one subscriber. */
  subscriberWrite: 15,
  patternStep: 0.01,
  /** The headers and the stream of a unary call. */
  unaryCall: 50,
  /** A byte of a response, or of a request that has not been decoded. The first 16 KiB of such a request are taken for commands. */
  messageByte: 0.01,
  commandByte: 0.1,
  /** A script of a connection that has run none yet. */
  unknownScript: 800,
} as const

export const applyingUs = (entries: number, bytes: number, rows: number): number =>
  entries * prices.entry + bytes * prices.entryByte + rows * prices.row

export const sendingUs = (entries: number, bytes: number): number =>
  entries * prices.sentEntry + bytes * prices.sentByte

export const replyingUs = (argumentCount: number, items: number, bytes: number): number =>
  argumentCount * prices.readArgument + items * prices.readItem + bytes * prices.readByte

/** Estimates a command before it runs, from its units of work (core/commands/shared/work.ts) and the memory of its request. */
export const commandUs = (units: number, bytes: number): number =>
  prices.read + units * prices.readArgument + bytes * (prices.entryByte + prices.sentByte)

/** Estimates a request of which only the size is known. */
export const requestUs = (bytes: number): number =>
  prices.write + Math.min(bytes, 16 * 1024) * prices.commandByte + bytes * prices.messageByte
