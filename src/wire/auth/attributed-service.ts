/**
 * A view of the node that records one caller's flushes and changes of streams and groups in the event log, whichever protocol
 * they come from. It lies beneath the access rules, so it sees only the calls that they allow. A node's own retention and
 * compaction do not pass it.
 */

import { type Bytes, toLatin1, toUtf8 } from '../../base/lib/bytes.ts'
import type { NodeService } from '../../cluster/node/node-service.ts'
import { type Call, type CallResult, execute, passOutcome } from '../../cluster/node/ports.ts'
import type { Reply } from '../../core/commands/command.ts'
import { repliesOf } from '../../core/commands/server/atomic.ts'
import { exec, rejectionIn } from '../../core/commands/server/exec.ts'
import { commands } from '../../core/commands/table.ts'
import { type Change, isInDoubt, justBefore, record, recorded } from './operation.ts'
import { overriding } from './overriding.ts'
import { streamChanges, streamEvent, truncatedText } from './stream-changes.ts'

type Describe = (words: readonly string[], database: number, service: NodeService) => Change

// A group can consume any stream.
const groupEvent = (message: string): Change => ({ kind: 'stream', stream: '*', message })

/** Has every command that `destroys`. */
export const descriptions: Readonly<Record<string, Describe>> = {
  FLUSHALL: () => ({ kind: 'flush', message: 'all databases were flushed' }),
  FLUSHDB: (_, database) => ({ kind: 'flush', message: `database ${database} was flushed` }),
  'GROUP.DELETE': ([group]) => groupEvent(`the consumer group ${group} was deleted`),
  'GROUP.RESET': ([group]) => groupEvent(`the offsets of the consumer group ${group} were reset`),
  'STREAM.TRIM': ([, id, partition, before], _, { streams }) =>
    streamEvent(streams.known(Number(id))?.name ?? `with ID ${id}`, truncatedText(partition!, before!)),
  'STREAM.DROP': ([next, from]) => ({
    kind: 'stream',
    stream: '*',
    message: `STREAM.DROP deleted the records of streams with IDs ${next === 'RANGES' ? `from ${from}` : `below ${next}`}`,
  }),
}
/** No description uses more arguments. */
const wordsMax = 4

export function attributedService(service: NodeService, actor: string): NodeService {
  const changeOf = (
    { database = 0, session }: Call,
    name: string,
    args: readonly Bytes[],
    position = 0,
  ): Change => ({
    ...descriptions[name]!(args.slice(0, wordsMax).map(toUtf8), database, service),
    // A retry has the same key. A caller that may not flush all databases sends one FLUSHDB for each under one sequence.
    key:
      session === null
        ? undefined
        : `call ${toLatin1(session.id)} ${session.sequence} ${name} ${database} ${position}`,
  })
  const onFlush: Call['onFlush'] = (call, { command, stampMs }) => {
    const change = changeOf(call, command, [])
    // The flush of a MULTI runs as a script too.
    const origin = call.command === exec.name ? 'in a transaction' : 'by a script'
    record(service, actor, { ...change, message: `${change.message} ${origin}`, ...justBefore(stampMs) })
  }
  return overriding(service, {
    submit(call, receiver) {
      // A forwarded call is recorded by the node that the client called.
      const command =
        call.hops > 0 ? undefined : (commands.get(call.command) ?? commands.get(call.command.toUpperCase()))
      if (command === undefined) return service.submit(call, receiver)
      const { name, keys, destroys, operations } = command
      if (keys === 'script' || operations !== undefined) {
        const audit = call.onFlush
        call.onFlush = (...args) => {
          audit?.(...args)
          onFlush(...args)
        }
      }
      if (destroys !== true && operations === undefined) return service.submit(call, receiver)
      const running = execute(service, call)
      const changes = (replies: readonly Reply[]) =>
        (operations?.(call.args) ?? [{ command: name, args: call.args }]).flatMap(({ command, args }, i) =>
          commands.get(command)?.destroys && !isWithoutEffect(replies[i])
            ? changeOf(call, command, args, i)
            : [],
        )
      running.then(
        ({ reply, stampMs }: CallResult) => {
          // This spares an ordinary transaction a pass over its commands.
          if (stampMs === undefined && destroys !== true) return
          const replies = operations !== undefined && reply.kind === 'list' ? repliesOf(reply) : [reply]
          for (const change of changes(replies)) record(service, actor, { ...change, ...justBefore(stampMs) })
        },
        error => {
          if (isInDoubt(error)) for (const change of changes([])) record(service, actor, change, error)
        },
      )
      passOutcome(running, receiver)
    },
    streams: overriding(
      service.streams,
      streamChanges(service.streams, ({ event }, run) => recorded(service, actor, event(), run())),
    ),
  })
}

/** Whether the command was rejected inside a transaction, or its group did not exist. */
function isWithoutEffect(reply: Reply | undefined): boolean {
  return (
    reply !== undefined && (rejectionIn(reply) !== undefined || (reply.kind === 'success' && !reply.success))
  )
}
