/** Applies a caller's rights to its subscriptions and blocked calls, which end as soon as a right is revoked. */
import { hasCode } from '../../base/errors.ts'
import type { ChannelService } from '../../cluster/node/pubsub/channels.ts'
import { notifiedKey } from '../../cluster/node/pubsub/key-notifications.ts'
import type { ChannelKind, Delivery, PopService, Subscriber } from '../../cluster/node/pubsub/ports.ts'
import type { Checks } from './checks.ts'
import { onRulesChange } from './guard.ts'
import { keyObject, objectOf } from './rules/rights.ts'

interface Guarded {
  /** Leaves out the messages that the subscriber may not read. */
  readonly listener: Subscriber
  /** The object that each subscription needs, by kind and name. */
  readonly objects: Map<string, string>
  readonly stop: () => void
}

/** Each wildcard of a pattern must be covered by a wildcard of the rule. */
const channelObject = (kind: ChannelKind, name: string) =>
  `channel:${kind === 'pattern' ? name.replaceAll(/\\.|\[[^\]]*\]?|\?/g, '*') : name}`

/** Returns the error of a check that fails. */
function errorOf(check: () => void): Error | null {
  try {
    check()
    return null
  } catch (error) {
    if (!hasCode(error)) throw error
    return error
  }
}

export function guardedChannels(channels: ChannelService, { authorize, guard }: Checks): ChannelService {
  const subscribers = new WeakMap<Subscriber, Guarded>()
  const guarded = (subscriber: Subscriber, onEnd?: (error: Error) => void): Guarded => {
    const objects = new Map<string, string>()
    const listener: Subscriber = deliveries => {
      let readable: readonly Delivery[] = []
      try {
        const rights = guard.rights()
        readable = deliveries.filter(({ channel, message }) => {
          const about = notifiedKey(channel, message)
          return (
            rights.may('read', `channel:${channel}`) &&
            (about === null || rights.may('read', keyObject(about.database, about.key)))
          )
        })
      } catch {}
      if (readable.length > 0) subscriber(readable)
    }
    const stop = onRulesChange(guard, () => {
      const error = errorOf(() => {
        for (const object of objects.values()) authorize('read', object)
      })
      if (error !== null) onEnd?.(error)
    })
    return { listener, objects, stop }
  }
  return {
    subscribe(kind, name, subscriber, onEnd) {
      const object = channelObject(kind, name)
      authorize('read', object)
      const known = subscribers.get(subscriber) ?? guarded(subscriber, onEnd)
      subscribers.set(subscriber, known)
      known.objects.set(`${kind} ${name}`, object)
      channels.subscribe(kind, name, known.listener, onEnd)
    },
    unsubscribe(kind, name, subscriber) {
      const known = subscribers.get(subscriber)
      if (known === undefined) return
      channels.unsubscribe(kind, name, known.listener)
      known.objects.delete(`${kind} ${name}`)
      if (known.objects.size > 0) return
      known.stop()
      subscribers.delete(subscriber)
    },
    announced: () => channels.announced(),
    async count(query, scope) {
      const rights = guard.rights()
      return channels.count(query, scope, name => rights.may('read', `channel:${name}`))
    },
    async publish(channel, message, isSharded, trace) {
      authorize('write', objectOf('channel', channel))
      return channels.publish(channel, message, isSharded, trace)
    },
  }
}

/** A waiter reads and pops through its own guarded calls, but makes none while its keys are empty. */
export function guardedPops(pops: PopService, { authorize, guard }: Checks): PopService {
  return {
    async take(pop, waitMs, signal) {
      const { keys, database = 0, reader, isDeferred } = pop
      const actions =
        isDeferred === true || reader?.group === null ? (['read'] as const) : (['read', 'write'] as const)
      const check = () => {
        for (const key of keys) for (const action of actions) authorize(action, keyObject(database, key))
      }
      // The pop may name only some of the keys.
      check()
      const abort = new AbortController()
      const leave = () => abort.abort(signal.reason)
      let revocation: Error | null = null
      const stop = onRulesChange(guard, () => {
        revocation ??= errorOf(check)
        if (revocation !== null) abort.abort()
      })
      signal.addEventListener('abort', leave)
      if (signal.aborted) leave()
      try {
        const result = await pops.take(pop, waitMs, abort.signal)
        // An element that was popped before the revocation is delivered, or it would be lost.
        if (result === null && revocation !== null) throw revocation
        return result
      } finally {
        stop()
        signal.removeEventListener('abort', leave)
      }
    },
  }
}
