/** The client's methods for channels and blocking pops. `Client` inherits them. */
import type { CommandResponse } from '../../base/gen/clusterpb/cluster.ts'
import { type Decode, readReply, readValue, type ScoredMember } from '../commands/reply.ts'
import type { Engine } from '../core/engine.ts'
import { type Duration, type Input, toBytes } from '../core/input.ts'
import { any, duration, integer, type Kind, optionsOf } from '../core/options.ts'
import type { Deadline } from '../core/pending-call.ts'
import { blockingPop } from './execute.ts'
import { publish } from './publisher.ts'
import { Subscription } from './subscription.ts'

type OneOrMany = Input | readonly Input[]
type ListEnd = 'LEFT' | 'RIGHT'

export interface SubscribeOptions {
  /** Ends the iteration with an AbortError. */
  readonly signal?: AbortSignal | undefined
  /** Called when the subscription resumes after a failure. Messages that were published in between are lost. */
  readonly onReconnect?: (() => void) | undefined
}

export interface PopOptions {
  /** How long to wait for an element, in seconds as in Redis or as text such as `500ms`. The default, 0, waits forever. */
  readonly wait?: Duration | undefined
  /** Stops waiting. A pop that was already sent still resolves with its element. */
  readonly signal?: AbortSignal | undefined
}

export interface MultiPopOptions extends PopOptions {
  /** The maximum number of elements; 1 by default. */
  readonly count?: number | undefined
}

export interface PoppedElement<Data> {
  readonly key: Data
  readonly value: Data
}

export interface PoppedMember<Data> extends ScoredMember<Data> {
  readonly key: Data
}

/** A plain number or text stands for `wait`. */
type Wait<Options = PopOptions> = Duration | Options

const seconds: Kind<number> = {
  accepted: 'a number of seconds, or text such as 500ms,',
  alias: 'timeout',
  read(value) {
    if (typeof value === 'number') return value >= 0 ? value : undefined
    const ms = duration(1, 0).read(value)
    return ms === undefined ? undefined : ms / 1_000
  },
}
const popOptions = { wait: seconds, signal: any<AbortSignal>() }
const multiPopOptions = { ...popOptions, count: integer(1) }
const subscribeOptions = { signal: any<AbortSignal>(), onReconnect: any<() => void>() }

const listOf = (given: OneOrMany): readonly Input[] => (Array.isArray(given) ? given : [given as Input])
const bytesOf = (given: readonly Input[], where: string) =>
  given.map((each, i) => toBytes(each, `${where}: argument ${i + 1}`))

export abstract class PubSubMethods<Data> {
  protected abstract readonly engine: Engine
  protected abstract readonly settings: Deadline & { readonly decode: Decode<Data> }

  /** Sends a message to the current subscribers of a channel, at most once. Resolves with how many received it. */
  async publish(channel: Input, message: Input): Promise<number> {
    const [channelBytes, messageBytes] = bytesOf([channel, message], 'PUBLISH')
    return await publish(this.engine, channelBytes!, messageBytes!, this.settings)
  }

  /** The messages of one or more channels: `for await (const { message } of client.subscribe('news'))`. */
  subscribe(channels: OneOrMany, options: SubscribeOptions = {}): Subscription<Data> {
    return this.subscription(bytesOf(listOf(channels), 'SUBSCRIBE'), [], options)
  }

  /** The messages of all channels that match one or more glob patterns. */
  psubscribe(patterns: OneOrMany, options: SubscribeOptions = {}): Subscription<Data> {
    return this.subscription([], bytesOf(listOf(patterns), 'PSUBSCRIBE'), options)
  }

  /** Waits for the first of these lists to have an element and pops its head. Resolves with null if the wait ends first. */
  blpop(keys: OneOrMany, wait?: Wait): Promise<PoppedElement<Data> | null> {
    return this.popElement('BLPOP', keys, wait)
  }

  /** Like `blpop`, at the tail. */
  brpop(keys: OneOrMany, wait?: Wait): Promise<PoppedElement<Data> | null> {
    return this.popElement('BRPOP', keys, wait)
  }

  /** Like `blpop`, for up to `count` elements of one list. */
  async blmpop(
    keys: OneOrMany,
    end: ListEnd,
    wait?: Wait<MultiPopOptions>,
  ): Promise<{ readonly key: Data; readonly values: Data[] } | null> {
    return this.elementsIn(await this.popMany('BLMPOP', keys, end, wait))
  }

  /** Waits for an element and moves it atomically to another list with the same hash tag. */
  async blmove(
    source: Input,
    destination: Input,
    from: ListEnd,
    to: ListEnd,
    wait?: Wait,
  ): Promise<Data | null> {
    const response = await this.popOne('BLMOVE', [source, destination, from, to], wait)
    return readValue(response, this.settings.decode) as Data | null
  }

  /** `blmove` from the tail of `source` to the head of `destination`. */
  brpoplpush(source: Input, destination: Input, wait?: Wait): Promise<Data | null> {
    return this.blmove(source, destination, 'RIGHT', 'LEFT', wait)
  }

  /** Waits for the first of these sorted sets to have a member and pops the one with the lowest score. */
  bzpopmin(keys: OneOrMany, wait?: Wait): Promise<PoppedMember<Data> | null> {
    return this.popMember('BZPOPMIN', keys, wait)
  }

  /** Like `bzpopmin`, for the highest score. */
  bzpopmax(keys: OneOrMany, wait?: Wait): Promise<PoppedMember<Data> | null> {
    return this.popMember('BZPOPMAX', keys, wait)
  }

  /** Like `bzpopmin` or `bzpopmax`, for up to `count` members of one sorted set. */
  async bzmpop(
    keys: OneOrMany,
    end: 'MIN' | 'MAX',
    wait?: Wait<MultiPopOptions>,
  ): Promise<{ readonly key: Data; readonly members: ScoredMember<Data>[] } | null> {
    return this.membersIn(await this.popMany('BZMPOP', keys, end, wait))
  }

  private subscription(
    channels: Buffer[],
    patterns: Buffer[],
    options: SubscribeOptions,
  ): Subscription<Data> {
    const { timeoutMs, decode } = this.settings
    const { signal = this.settings.signal, onReconnect } = optionsOf(options, subscribeOptions, 'SUBSCRIBE')
    return new Subscription({
      engine: this.engine,
      channels,
      patterns,
      onReconnect,
      timeoutMs,
      signal,
      decode,
    })
  }

  private async popElement(name: string, keys: OneOrMany, wait?: Wait): Promise<PoppedElement<Data> | null> {
    const found = this.elementsIn(await this.popOne(name, listOf(keys), wait))
    return found && { key: found.key, value: found.values[0]! }
  }

  private async popMember(name: string, keys: OneOrMany, wait?: Wait): Promise<PoppedMember<Data> | null> {
    const found = this.membersIn(await this.popOne(name, listOf(keys), wait))
    return found && { key: found.key, ...found.members[0]! }
  }

  private popOne(name: string, args: readonly Input[], given: Wait = {}): Promise<CommandResponse> {
    const { wait = 0, signal } = optionsOf(
      typeof given === 'object' ? given : { wait: given },
      popOptions,
      name,
    )
    return this.pop(name, [...args, wait], signal)
  }

  private popMany(name: string, keys: OneOrMany, end: string, given: Wait = {}): Promise<CommandResponse> {
    const options = optionsOf(typeof given === 'object' ? given : { wait: given }, multiPopOptions, name)
    const { wait = 0, count = 1, signal } = options
    return this.pop(name, [wait, listOf(keys).length, ...listOf(keys), end, 'COUNT', count], signal)
  }

  private async pop(
    name: string,
    args: readonly Input[],
    signal = this.settings.signal,
  ): Promise<CommandResponse> {
    const deadline = { timeoutMs: this.settings.timeoutMs, signal }
    return (await blockingPop(this.engine, name, bytesOf(args, name), deadline)).response
  }

  /** The replies of LMPOP and ZMPOP start with the key. */
  private elementsIn(response: CommandResponse): { key: Data; values: Data[] } | null {
    const items = readReply(
      { name: 'LMPOP', access: 'write', reply: 'maybeList' },
      response,
      this.settings.decode,
    )
    return items && { key: items[0]!, values: items.slice(1) }
  }

  private membersIn(response: CommandResponse): { key: Data; members: ScoredMember<Data>[] } | null {
    if (response.response === undefined) return null
    const items = readReply(
      { name: 'ZMPOP', access: 'write', reply: 'scored' },
      response,
      this.settings.decode,
    )
    return { key: items[0]!.member, members: items.slice(1) }
  }
}
