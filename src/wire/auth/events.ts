/** Reports logins, rejections and administrative calls to the log and the audit stream, with rate limits. */
import { LRUCache } from 'lru-cache'
import type { Clock } from '../../base/lib/clock.ts'
import type { Logger } from '../../base/lib/logger.ts'
import { RejectionReporter } from '../../base/net/rejections.ts'
import type { AccessEvent, AuditTrail } from './audit.ts'

export type OnAccess = (event: AccessEvent) => void

/** HTTP authenticates each request: repeated logins from the same host within this time are not reported. */
const sameLoginMs = 60_000
const loginsMax = 10_000
/** Each caller has its own rate limit, so that one cannot hide the others. A total limit protects the disk. */
const callersMax = 1_000
const allReportsMax = 100

export function accessEvents(clock: Clock, log: Logger, audit: AuditTrail | null): OnAccess {
  const logins = new LRUCache<string, true>({ max: loginsMax, ttl: sameLoginMs })
  const rejections = new LRUCache<string, RejectionReporter>({ max: callersMax })
  const all = new RejectionReporter(
    clock,
    ({ method: who, from, why, unreported }) => {
      const event = {
        who,
        what: why,
        ...(from === '' ? {} : { from }),
        ...(unreported > 0 ? { unreported } : {}),
      }
      log.warn('access denied', event)
      audit?.note({ event: 'refusal', ...event })
    },
    allReportsMax,
  )
  const reject = ({ who, from = '', what }: AccessEvent) => {
    const key = `${who} ${hostOf(from)}`
    let own = rejections.get(key)
    if (own === undefined) {
      own = new RejectionReporter(clock, ({ method, from, why, unreported }) =>
        all.report(method, from, why, unreported),
      )
      rejections.set(key, own)
    }
    own.report(who, from, what)
  }
  return event => {
    if (event.event === 'refusal') reject(event)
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
