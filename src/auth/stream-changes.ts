/** The methods that administer a stream. The access checks, audit records and events of every protocol derive from this table. */
import { snakeJson } from '../api/json/snake.ts'
import type { StreamRecord } from '../metadata/metadata.ts'
import type { StreamChanges, StreamService } from '../node/streams/ports.ts'
import type { Change } from './operation.ts'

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
  const changed = (stream: string, what: string): Change => ({
    kind: 'stream',
    stream,
    message: `the stream ${stream} ${what}`,
  })
  const plain = (stream: string, audit: string, what: string) => ({
    stream,
    audit,
    event: () => changed(stream, what),
  })
  return {
    create(options) {
      const event = () => {
        const known = streams.known(options.name)
        // With `ifMissing`, several callers can get the same new stream.
        return ({ name, id, partitions, createdMs: atMs }: StreamRecord) => {
          const change = changed(
            name,
            `was created with ${partitions} partition${partitions === 1 ? '' : 's'}`,
          )
          return known?.id === id ? null : { ...change, atMs, key: `stream ${id} ${atMs}` }
        }
      }
      const stream = options.name
      return wrap({ stream, audit: `create stream ${stream}`, event }, () => streams.create(options))
    },
    change: (name, changes) =>
      wrap(plain(name, `change stream ${name}`, `was changed: ${changesText(changes)}`), () =>
        streams.change(name, changes),
      ),
    delete: (name, id) =>
      wrap(plain(name, `delete stream ${name}`, 'was deleted'), () => streams.delete(name, id)),
    truncate(name, partition, before) {
      const audit = `truncate stream ${name}/${partition} before ${before}`
      const what = `was truncated before offset ${before} of partition ${partition}`
      return wrap(plain(name, audit, what), () => streams.truncate(name, partition, before))
    },
  } satisfies Partial<StreamService>
}

function changesText({ ifId: _, ...changes }: StreamChanges): string {
  const given = Object.entries(snakeJson(changes)).filter(([, value]) => value !== undefined)
  return given.map(([name, value]) => `${name} ${JSON.stringify(value)}`).join(', ')
}
