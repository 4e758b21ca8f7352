/** The slow log of the cluster: each call with a bar that shows where its time went. */
import type { SlowCallJson, SlowLogJson } from '../../../base/api/json/slow-calls.ts'
import { mainParts } from '../../../base/api/slow-calls.ts'
import { get } from '../api.ts'
import { latencyText } from '../format.ts'
import { ErrorMessage, useLoaded } from '../parts.tsx'
import { textOf } from '../text.ts'

const everyMs = 5_000

export function SlowCallsView() {
  const { value: log, problem } = useLoaded(
    'slowlog',
    signal => get<SlowLogJson>('/slowlog', signal),
    everyMs,
  )
  return (
    <>
      <h1>Slow calls</h1>
      {problem !== null && <ErrorMessage problem={problem} />}
      {log === null && problem === null && <p class="waiting">Loading…</p>}
      {log !== null && log.missing_nodes.length > 0 && (
        <p class="error-message">The calls of {log.missing_nodes.join(', ')} are missing: no response.</p>
      )}
      {log?.calls.length === 0 && (
        <p class="empty">
          No call has reached <code>--slowlog-threshold</code> since the nodes started.
        </p>
      )}
      {log !== null && log.calls.length > 0 && (
        <ol class="slow-calls" aria-label="Slow calls, newest first">
          {log.calls.map(call => (
            <SlowCall key={`${call.node_id} ${call.id} ${call.time}`} call={call} />
          ))}
        </ol>
      )}
    </>
  )
}

function SlowCall({ call }: { readonly call: SlowCallJson }) {
  const { key, shard, parts_us: partsUs } = call
  const parts = mainParts(partsUs)
  return (
    <li>
      <div>
        <p class="call">
          <strong>{call.command}</strong> {key !== null && <code>{textOf(key)}</code>}
        </p>
        <p class="origin">
          <time dateTime={call.time}>{new Date(call.time).toLocaleString()}</time> · {call.protocol} from{' '}
          {call.client} to {call.node_id}
        </p>
      </div>
      <div>
        <p>
          <strong>{latencyText(call.duration_us / 1_000)}</strong>: {call.reason}
          {shard !== null && (
            <>
              , <a href={`#/shards/${shard}`}>shard {shard}</a>
            </>
          )}{' '}
          {call.error !== null && <span class="failed">{call.error}</span>}
        </p>
        <div class="shares" aria-hidden="true">
          {parts.map(part => (
            <i key={part} class={`part-${part}`} style={{ flexGrow: partsUs[part] / call.duration_us }} />
          ))}
        </div>
        <p class="parts">
          {parts.map(part => (
            <span key={part}>
              <i class={`part-${part}`} aria-hidden="true" />
              {part} {latencyText(partsUs[part] / 1_000)}
            </span>
          ))}
        </p>
      </div>
    </li>
  )
}
