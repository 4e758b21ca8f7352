/** Logins, refusals and administration, for the log and the audit stream, with a limit for floods. */
import { LRUCache } from 'lru-cache'
import type { Clock } from '../lib/clock.ts'
import type { Logger } from '../lib/logger.ts'
import { Refusals } from '../net/refusals.ts'
import type { AuditTrail } from './audit.ts'

export interface AccessEvent {
  readonly event: 'login' | 'refusal' | 'administration' | 'rules'
  /** A user, or what is known of an unauthenticated caller. */
  readonly who: string
  readonly what: string
  /** Address of the caller, where a connection stands for one. */
  readonly from?: string
  /** Of an administrator's call that failed. */
  readonly error?: string
  /** Refusals of the same caller before this one that were not reported. */
  readonly unreported?: number
}

export type OnAccess = (event: AccessEvent) => void

/** HTTP authenticates each request: repeated logins from the same host within this time are not reported. */
const sameLoginMs = 60_000
const loginsMax = 10_000
/** A flood of one caller must not hide what others are refused, nor may many fill the disk together. */
const callersMax = 1_000
const allReportsMax = 100

export function accessEvents(clock: Clock, log: Logger, audit: AuditTrail | null): OnAccess {
  const logins = new LRUCache<string, true>({ max: loginsMax, ttl: sameLoginMs })
  const refusals = new LRUCache<string, Refusals>({ max: callersMax })
  const all = new Refusals(
    clock,
    ({ method: who, from, why, unreported }) => {
      const event = {
        who,
        what: why,
        ...(from === '' ? {} : { from }),
        ...(unreported > 0 ? { unreported } : {}),
      }
      log.warn('access was refused', event)
      audit?.note({ event: 'refusal', ...event })
    },
    allReportsMax,
  )
  const refuse = ({ who, from = '', what }: AccessEvent) => {
    const key = `${who} ${hostOf(from)}`
    let own = refusals.get(key)
    if (own === undefined) {
      own = new Refusals(clock, ({ method, from, why, unreported }) =>
        all.report(method, from, why, unreported),
      )
      refusals.set(key, own)
    }
    own.report(who, from, what)
  }
  return event => {
    if (event.event === 'refusal') refuse(event)
    else if (event.event === 'login') {
      const key = `${event.who} ${event.what} ${hostOf(event.from ?? '')}`
      if (logins.has(key)) return
      logins.set(key, true)
      audit?.note(event)
    } else audit?.note(event)
  }
}

function hostOf(address: string): string {
  return address.slice(0, Math.max(0, address.lastIndexOf(':')))
}
