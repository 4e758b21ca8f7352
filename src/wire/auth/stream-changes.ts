/** The methods that administer a stream. The access checks, audit records and events of every protocol derive from this table. */
import { snakeJson } from '../../base/api/json/snake.ts'
import type { Session } from '../../cluster/node/ports.ts'
import type { OnApplied, StreamChanges } from '../../cluster/node/streams/ports.ts'
import type { StreamService } from '../../cluster/node/streams/streams.ts'
import type { StreamRecord } from '../../core/metadata/metadata.ts'
import { type Change, justBefore, keyed } from './operation.ts'

interface StreamChange<Result> {
  /** The caller needs `admin` on this stream. */
  readonly stream: string
  readonly audit: string
  /** As in `Operation`. */
  readonly event: () => Change | ((result: Result) => Change | null)
}

type Wrap = <Result>(change: StreamChange<Result>, run: () => Promise<Result>) => Promise<Result>

/** Returns the methods, each of which passes its description to `wrap`. */
export function streamChanges(streams: StreamService, wrap: Wrap) {
  const destroying = <Result>(
    stream: string,
    audit: string,
    what: string,
    session: Session | null | undefined,
    run: (onApplied: OnApplied) => Promise<Result>,
  ) => {
    const change = keyed(streamEvent(stream, what), session)
    return wrap({ stream, audit, event: () => change }, () =>
      run(stampMs => Object.assign(change, justBefore(stampMs))),
    )
  }
  return {
    create(options, session) {
      const event = () => {
        const known = streams.known(options.name)
        // With `ifMissing`, several callers can get the same new stream.
        return ({ name, id, partitions, createdMs: atMs }: StreamRecord) => {
          const change = streamEvent(
            name,
            `was created with ${partitions} partition${partitions === 1 ? '' : 's'}`,
          )
          return known?.id === id ? null : { ...change, atMs, key: `stream ${id} ${atMs}` }
        }
      }
      const stream = options.name
      return wrap({ stream, audit: `create stream ${stream}`, event }, () => streams.create(options, session))
    },
    change(stream, changes, session) {
      const event = () => keyed(streamEvent(stream, `was changed: ${changesText(changes)}`), session)
      return wrap({ stream, audit: `change stream ${stream}`, event }, () =>
        streams.change(stream, changes, session),
      )
    },
    delete: (name, id, _, session) =>
      destroying(name, `delete stream ${name}`, 'was deleted', session, onApplied =>
        streams.delete(name, id, onApplied, session),
      ),
    truncate(name, partition, before, _, session) {
      const audit = `truncate stream ${name}/${partition} before ${before}`
      return destroying(name, audit, truncatedText(partition, before), session, onApplied =>
        streams.truncate(name, partition, before, onApplied, session),
      )
    },
  } satisfies Partial<StreamService>
}

export function streamEvent(stream: string, what: string): Change {
  return { kind: 'stream', stream, message: `the stream ${stream} ${what}` }
}

export const truncatedText = (partition: number | string, before: number | string) =>
  `was truncated before offset ${before} of partition ${partition}`

function changesText({ ifId: _, ...changes }: StreamChanges): string {
  const given = Object.entries(snakeJson(changes)).filter(([, value]) => value !== undefined)
  return given.map(([name, value]) => `${name} ${JSON.stringify(value)}`).join(', ')
}
