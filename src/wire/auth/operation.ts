/**
 * An administrative operation as data: the right that it needs, what it reports, and what it does. A protocol can run one only
 * through `Principal.administer`, which derives the access check, the audit record and the event from the definition.
 */
import { hasCode } from '../../base/errors.ts'
import { toLatin1 } from '../../base/lib/bytes.ts'
import type { NewEvent } from '../../cluster/node/event-log/ports.ts'
import type { NodeService } from '../../cluster/node/node-service.ts'
import type { Session } from '../../cluster/node/ports.ts'
import type { Checks } from './checks.ts'
import type { Guard } from './guard.ts'
import type { Restrictions } from './restricted-service.ts'

/** `message` says what was done. A change with the key of an earlier one is a retry. */
export type Change = Omit<NewEvent, 'cause' | 'actor'>

/** Null reports nothing. A function reports only a success, and decides by its result. */
type Report<Value, Result> = Value | null | ((result: Result) => Value | null)

export interface Operation<Request, Result> {
  /** See `Need` in principal.ts. */
  readonly need: 'monitor' | 'status' | 'admin'
  /** Checks the rights on data that the operation needs as well. */
  readonly authorize?: (checks: Administrator, request: Request) => void
  /** Describes the operation for the audit stream. */
  readonly audit: null | ((request: Request) => Report<string, Result>)
  /** Describes the change for the event log. It is called before `run`, so it sees the previous state. */
  readonly event?: (
    request: Request,
    node: NodeService,
  ) => Report<Change, Result> | Promise<Report<Change, Result>>
  readonly run: (request: Request, node: NodeService, caller: Administrator) => Result | Promise<Result>
}

export interface Administrator extends Checks {
  /** The caller's name in the event log. */
  readonly actor: string
  /** `node` enforces them for commands and streams. An operation that deletes data in another way must check them. */
  readonly restrictions: Restrictions
  /** The client's session, under which a change acts once (node/control/meta-requests.ts). */
  readonly session: Session | null
}

export const adminChange = (message: string, ...nodes: string[]): Change => ({
  kind: 'admin',
  message,
  nodes,
})

/** Gives every copy of a call the same key, so that the event log has it once. */
export const keyed = (change: Change, session: Session | null | undefined): Change =>
  session == null ? change : { key: `call ${toLatin1(session.id)} ${session.sequence}`, ...change }

/** `restore --at` includes the entries of its own millisecond. `stampMs` is that of `CallResult`. */
export const justBefore = (stampMs = 0): Pick<Change, 'restoreMs'> =>
  stampMs === 0 ? {} : { restoreMs: stampMs - 1 }

/** Runs an operation whose `need` has been checked. */
export async function perform<Request, Result>(
  { authorize, audit, event, run }: Operation<Request, Result>,
  request: Request,
  node: NodeService,
  caller: Administrator,
): Promise<Result> {
  authorize?.(caller, request)
  const description = audit?.(request) ?? null
  const found = (await event?.(request, node)) ?? null
  const change = found === null || typeof found === 'function' ? found : keyed(found, caller.session)
  const running = (async () => run(request, node, caller))()
  return audited(caller.guard, description, recorded(node, caller.actor, change, running))
}

/** Reports the outcome of `running` to the audit stream. */
export async function audited<Result>(
  guard: Guard,
  report: Report<string, Result>,
  running: Promise<Result>,
): Promise<Result> {
  try {
    const result = await running
    const description = typeof report === 'function' ? report(result) : report
    if (description !== null) guard.onAdministered(description, null)
    return result
  } catch (error) {
    if (typeof report === 'string') guard.onAdministered(report, error as Error)
    throw error
  }
}

/** Records a change in the event log once `running` has made it, or may have. */
export async function recorded<Result>(
  node: NodeService,
  actor: string,
  report: Report<Change, Result>,
  running: Promise<Result>,
): Promise<Result> {
  try {
    const result = await running
    const change = typeof report === 'function' ? report(result) : report
    if (change !== null) record(node, actor, change)
    return result
  } catch (error) {
    if (typeof report !== 'function' && report !== null && isInDoubt(error))
      record(node, actor, report, error)
    throw error
  }
}

export const isInDoubt = (error: unknown): error is { readonly code: string } =>
  hasCode(error) && error.kind === 'outcome_unknown'

export function record(
  { eventLog }: NodeService,
  actor: string,
  change: Change,
  failure?: { readonly code: string },
): void {
  const doubt =
    failure === undefined ? '' : `, but the call failed with ${failure.code} and may have had no effect`
  void eventLog.record({ ...change, cause: `requested by ${actor}${doubt}`, actor })
}
