/**
 * `client.transaction`: optimistic concurrency control on top of ATOMIC.
 *
 * Each key that the function reads gets a token, which stays valid until the key changes and never becomes valid again
 * (commands/server/guard.ts). Writes are buffered, and are committed together with a guard for each token.
 *
 * If nothing is committed, the tokens are checked one by one. If each token was valid from its read until its check, all tokens were valid
 * at the moment before the first check, and the function saw the state of that moment.
 */
import { dataKindOf, keysAmong, type ResultKind } from '../../base/api/command-facts.ts'
import type { CommandResponse } from '../../base/gen/clusterpb/cluster.ts'
import { pause } from '../../base/lib/clock.ts'
import { groupBy } from '../../base/lib/lists.ts'
import { aborted, rejectionOf } from '../core/call.ts'
import { CallError } from '../core/call-error.ts'
import type { Engine } from '../core/engine.ts'
import { type Duration, type Input, toBytes } from '../core/input.ts'
import { duration, integer, optionsOf } from '../core/options.ts'
import type { Deadline } from '../core/pending-call.ts'
import { backoffMs } from '../core/retry.ts'
import type { RecordPosition } from '../groups/commit.ts'
import { type Consumer, offsetsCommand } from '../streams/consumer.ts'
import type { Partitions } from '../streams/partitions.ts'
import {
  type NewRecord,
  newRecord,
  type ProduceOptions,
  produceOptions,
  protoRecord,
} from '../streams/record.ts'
import { type AtomicAppend, type AtomicCommand, sendAtomic } from './atomic.ts'
import { type AnyMethodSpec, type CommandFacts, factsOf, type MethodSpec, type WriteName } from './method.ts'
import { type Decode, type ReplyTypes, readReply, readValue, type Value } from './reply.ts'
import { type commands, defineMethods } from './table.ts'

export interface TransactionOptions {
  /** The maximum number of times that the function runs. By default only `timeout` limits it. */
  readonly attempts?: number | undefined
  /** No attempt starts after this time. The default is 30 seconds. Each call also has the client's own timeout. */
  readonly timeout?: Duration | undefined
}

type Table = typeof commands
type Method<Spec, Data> =
  Spec extends MethodSpec<infer Args, infer Kind extends ResultKind>
    ? Spec['access'] extends 'read'
      ? (...args: Args) => Promise<ReplyTypes<Data>[Kind]>
      : (...args: Args) => void
    : never

/**
 * The client's command methods. A read returns its result, and a write is buffered until the commit. A write returns `void`, so the
 * compiler does not let a program test or use its result. If it returned `undefined`, a buffered pop would look like a pop from an empty
 * list.
 */
export type TransactionMethods<Data> = {
  [Name in keyof Table]: Table[Name] extends { counted: infer Counted }
    ? Method<Counted, Data> & Method<Table[Name], Data>
    : Method<Table[Name], Data>
}

export interface TransactionContext<Data> extends Deadline {
  readonly engine: Engine
  readonly partitions: Partitions
  readonly decode: Decode<Data>
}

const name = 'TRANSACTION'
const timeoutMsDefault = 30_000
const transactionOptions = { attempts: integer(1, 1_000_000), timeout: duration(1, 1, 86_400_000) }
/** The pause after a conflict is random, up to a bound that doubles from `min` to `max`. */
const conflictPauseMs = { min: 8, max: 500 }

/** Rejects with the function's exception, or with CallError. The code is TRANSACTION_CONFLICT if every attempt had a conflict. */
export async function runTransaction<Data, Result>(
  context: TransactionContext<Data>,
  work: (transaction: Transaction<Data>) => Result | PromiseLike<Result>,
  options: TransactionOptions | undefined,
): Promise<Result> {
  if (typeof work !== 'function') throw new TypeError('transaction: expected a function')
  const { attempts = Number.POSITIVE_INFINITY, timeout = timeoutMsDefault } = optionsOf(
    options,
    transactionOptions,
    'transaction',
  )
  const signal = context.signal ?? new AbortController().signal
  const deadlineMs = performance.now() + timeout
  for (let tries = 1; ; tries++) {
    if (signal.aborted) throw aborted(name, signal)
    const attempt = new Attempt(context)
    const done = await attempt.run(() => work(new Transaction(attempt)))
    if (done !== null) return done.result
    const pauseMs = Math.random() * backoffMs(conflictPauseMs, tries - 1)
    if (tries >= attempts || performance.now() + pauseMs >= deadlineMs) {
      const text = `keys that it read were changed in each of ${tries} attempts; retry it, or read fewer contended keys`
      throw rejectionOf(name, 'TRANSACTION_CONFLICT', text)
    }
    await pause(pauseMs, signal)
  }
}

interface BufferedAppend {
  readonly stream: string
  readonly partition: number | undefined
  readonly records: readonly (NewRecord & { readonly key: Buffer | undefined })[]
}

/** One run of the function. */
class Attempt<Data> {
  readonly context: TransactionContext<Data>
  /** The token of each key that was read. The keys are Latin-1 strings. */
  private readonly tokens = new Map<string, Promise<number>>()
  private readonly writtenKeys = new Set<string>()
  private readonly writes: AtomicCommand[] = []
  private readonly appends: BufferedAppend[] = []
  private isOpen = true

  constructor(context: TransactionContext<Data>) {
    this.context = context
  }

  /** Resolves with null after a conflict. */
  async run<Result>(work: () => Result | PromiseLike<Result>): Promise<{ result: Result } | null> {
    let result: Result
    try {
      result = await work()
    } catch (error) {
      this.isOpen = false
      return await this.rethrowIfCurrent(error)
    }
    this.isOpen = false
    if (this.writes.length + this.appends.length === 0) return (await this.isCurrent()) ? { result } : null
    try {
      await this.commit()
      return { result }
    } catch (error) {
      // After an unknown outcome, another attempt could apply the writes twice.
      if (!(error instanceof CallError) || error.outcome !== 'refused') throw error
      return await this.rethrowIfCurrent(error)
    }
  }

  /**
   * If a key has changed since it was read, the function may have failed only because it saw inconsistent data. The error is therefore
   * thrown only if no key has changed. Otherwise this resolves with null, which means a conflict.
   */
  private async rethrowIfCurrent(error: unknown): Promise<null> {
    if (await this.isCurrent()) throw error
    return null
  }

  /** Throws TypeError. Returns the response of a read. */
  call(command: string, facts: CommandFacts, given: readonly Input[]): Promise<CommandResponse> | undefined {
    this.requireOpen(command)
    const args = given.map((arg, i) => toBytes(arg, `${command}: argument ${i + 1}`))
    const keys = keysAmong(args, facts.keys)
    // Only keys have a revision to guard.
    if (keys.length === 0 || (facts.access === 'read' && dataKindOf(command) !== 'key'))
      throw new TypeError(
        `${command}: a transaction accepts only commands on keys; call it outside of the transaction`,
      )
    if (facts.access === 'read') {
      if (keys.some(key => this.writtenKeys.has(key.toString('latin1'))))
        throw new TypeError(
          `${command}: the transaction has already written this key; read it before the write`,
        )
      return this.read(command, args, keys)
    }
    for (const key of keys) this.writtenKeys.add(key.toString('latin1'))
    this.writes.push([command, args[0]!, ...args.slice(1)])
    return undefined
  }

  append(append: BufferedAppend): void {
    this.requireOpen('PRODUCE')
    this.appends.push(append)
  }

  private requireOpen(command: string): void {
    if (!this.isOpen)
      throw new TypeError(`${command}: the transaction has ended; await all work inside its function`)
  }

  /** Runs a read. For each key, either the response shows the version that the key's token names, or the token is no longer valid. */
  private async read(command: string, args: Buffer[], keys: readonly Buffer[]): Promise<CommandResponse> {
    const send = () => this.send(command, args, keys, 'read')
    const tokens = Promise.all(keys.map(key => this.tokenOf(key)))
    if (keys.length > 1) return await tokens.then(send)
    // The read and the request for the token are sent together. If the read ran before the change that the token names, it saw an older
    // version of the key, and is repeated.
    const [[token], response] = await Promise.all([tokens, send()])
    return token! > 0 && token! <= response.revision ? response : await send()
  }

  private tokenOf(key: Buffer): Promise<number> {
    const id = key.toString('latin1')
    // Revision 0 would be valid again after the key was created and deleted, so a missing key is watched instead.
    const token =
      this.tokens.get(id) ??
      this.integer('KEY.REVISION', key).then(revision =>
        revision > 0 ? revision : this.integer('KEY.WATCH', key),
      )
    this.tokens.set(id, token)
    return token
  }

  private guards(): Promise<{ key: Buffer; token: number }[]> {
    return Promise.all(
      [...this.tokens].map(async ([id, token]) => ({ key: Buffer.from(id, 'latin1'), token: await token })),
    )
  }

  /** Whether no key has changed since it was read. It takes no locks. */
  private async isCurrent(): Promise<boolean> {
    const checks = (await this.guards()).map(async ({ key, token }) => {
      if (token > 0) return (await this.integer('KEY.REVISION', key)) === token
      try {
        await this.send('KEY.GUARD', [key, Buffer.from(String(token))], [key], 'write')
        return true
      } catch (error) {
        if (error instanceof CallError && error.code === 'CONDITION_NOT_MET') return false
        throw error
      }
    })
    return (await Promise.all(checks)).every(Boolean)
  }

  private async commit(): Promise<void> {
    const { engine, timeoutMs, signal, isContinuation } = this.context
    const guards = (await this.guards()).map(({ key, token }): AtomicCommand => ['KEY.GUARD', key, token])
    const appends = await Promise.all(this.appends.map(append => this.partitioned(append)))
    await sendAtomic(engine, [...guards, ...this.writes, ...appends.flat()], {
      timeoutMs,
      signal,
      isContinuation,
    })
  }

  /** Chooses partitions as `client.produce` does: by the record's key, and one for all records without a key. */
  private async partitioned({
    stream,
    partition,
    records,
  }: BufferedAppend): Promise<Required<AtomicAppend>[]> {
    if (partition !== undefined) return [{ stream, partition, records }]
    const { partitions, timeoutMs, signal, isContinuation } = this.context
    const partitioning =
      partitions.cached(stream) ?? (await partitions.lookUp(stream, { timeoutMs, signal, isContinuation }))
    const withoutKey = Math.floor(Math.random() * partitioning.partitions)
    const groups = groupBy(records, ({ key }) =>
      key === undefined ? withoutKey : partitions.ofKey(key, partitioning),
    )
    return [...groups].map(([partition, records]) => ({ stream, partition, records }))
  }

  private async integer(command: string, key: Buffer): Promise<number> {
    const response = await this.send(command, [key], [key], factsOf(command).access)
    return Number(readValue(response, this.context.decode))
  }

  /** Sends a call that changes no data. If it fails, the transaction has certainly not been applied. */
  private async send(
    command: string,
    args: readonly Buffer[],
    keys: readonly Buffer[],
    access: 'read' | 'write',
  ): Promise<CommandResponse> {
    const { engine, timeoutMs, signal, isContinuation } = this.context
    try {
      const spec = {
        command,
        args,
        keys,
        access,
        isStale: false,
        isOrdered: false,
        timeoutMs,
        signal,
        isContinuation,
      }
      return (await engine.execute(spec)).response
    } catch (error) {
      if (!(error instanceof CallError) || error.outcome === 'refused') throw error
      throw rejectionOf(name, error.code, `${command} failed, and nothing was committed`, error)
    }
  }
}

class Base<Data> {
  private readonly attempt: Attempt<Data>

  /** Use `client.transaction` to get a transaction. */
  constructor(attempt: Attempt<Data>) {
    this.attempt = attempt
  }

  /** Runs any read by name, or buffers any write. A write has no result. */
  run<Name extends string>(
    command: Name,
    ...args: readonly Input[]
  ): Uppercase<Name> extends WriteName ? Promise<void> : Promise<Value<Data> | undefined>
  run(command: string, ...args: readonly Input[]): Promise<unknown> {
    const upper = command.toUpperCase()
    const response = this.attempt.call(upper, factsOf(upper), args)
    return response?.then(each => readValue(each, this.attempt.context.decode)) ?? Promise.resolve(undefined)
  }

  /** Buffers records for a stream. They are appended if and only if the transaction commits. */
  produce(
    stream: string,
    given: Input | NewRecord | readonly (Input | NewRecord)[],
    options: ProduceOptions = {},
  ): void {
    const { partition, ...common } = optionsOf(options, produceOptions, 'PRODUCE')
    const all: readonly (Input | NewRecord)[] = Array.isArray(given) ? given : [given]
    const records = all.map((record, i) => newRecord(protoRecord(record, common, `PRODUCE: record ${i + 1}`)))
    if (records.length > 0) this.attempt.append({ stream, partition, records })
  }

  /**
   * Commits a group's offsets up to and including these records, if and only if the transaction commits. The default is the record or batch
   * that the consumer's loop is processing. The transaction fails if the records' partitions have moved to another member. It fails with
   * CONDITION_NOT_MET if the group has already committed one of the records.
   */
  commitOffsets(consumer: Consumer<unknown>, records?: RecordPosition | readonly RecordPosition[]): void {
    if (typeof consumer?.[offsetsCommand] !== 'function')
      throw new TypeError('commitOffsets: expected a consumer as the first argument')
    const [command, ...args] = consumer[offsetsCommand](records) ?? []
    if (command !== undefined) void this.attempt.call(command, factsOf(command), args)
  }

  /** Implements the typed methods. */
  protected invoke(spec: AnyMethodSpec, args: readonly unknown[]): Promise<unknown> | undefined {
    const response = this.attempt.call(spec.name, spec, spec.args(...args))
    return response?.then(each => readReply(spec, each, this.attempt.context.decode))
  }
}

export interface Transaction<Data = string> extends TransactionMethods<Data> {}
// biome-ignore lint/suspicious/noUnsafeDeclarationMerging: the loop below defines what the interface declares
export class Transaction<Data = string> extends Base<Data> {}

defineMethods(Transaction.prototype, function (this: Transaction<unknown>, spec, args) {
  return this.invoke(spec, args)
})
