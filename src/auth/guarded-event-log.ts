import type { EventLogService } from '../node/event-log/ports.ts'
import type { Guard } from './guard.ts'
import { type Action, objectOf } from './rules/rights.ts'

interface Checks {
  readonly authorize: (action: Action, object: string) => void
  readonly authorizeStatus: () => void
}

/** Whoever may see the cluster's status may read its events, except those about streams that the caller cannot list. */
export function guardedEventLog(
  eventLog: EventLogService,
  { authorize, authorizeStatus }: Checks,
  guard: Guard,
): EventLogService {
  return {
    async list(query) {
      authorizeStatus()
      const rights = guard.rights()
      const knows = (stream: string) =>
        (['consume', 'produce', 'admin'] as const).some(action =>
          rights.may(action, objectOf('stream', stream)),
        )
      return eventLog.list({ ...query, isVisible: ({ stream }) => stream === undefined || knows(stream) })
    },
    async record(event) {
      authorize('admin', 'cluster')
      return eventLog.record(event)
    },
    backupMs() {
      authorizeStatus()
      return eventLog.backupMs()
    },
  }
}
