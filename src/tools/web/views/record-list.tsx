/** A list of records, with every part that `consume -o json` prints. */
import { useState } from 'preact/hooks'
import type { JsonBytes } from '../../../base/api/json/bytes.ts'
import { Bytes } from '../parts.tsx'
import type { ShownRecord } from '../seek.ts'
import { readable, textOf } from '../text.ts'

const shortChars = 400

export function RecordList(props: {
  readonly label: string
  readonly records: readonly ShownRecord[]
  readonly isCompacted: boolean
}) {
  return (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: the list scrolls
    <ol tabIndex={0} aria-label={props.label}>
      {props.records.map(record => {
        const { partition, offset, timestamp, key, value, null_value: isNull } = record
        // In a compacted stream, an empty value deletes its key unless the producer has said that it is not null.
        const isTombstone = value === '' && (isNull ?? (props.isCompacted && key !== undefined))
        return (
          <li key={`${partition}/${offset}`}>
            <time dateTime={timestamp}>{timeText(timestamp)}</time>
            <span class="offset">
              {partition}/{offset}
            </span>
            <div class="key">{key !== undefined && <Text bytes={key} />}</div>
            <div class="value">{isTombstone ? <i>null (tombstone)</i> : <Text bytes={value} />}</div>
            <Attributes record={record} />
          </li>
        )
      })}
    </ol>
  )
}

/** The Swedish format is that of ISO 8601, which the form for seeking accepts. */
const timeText = (time: string | number) => new Date(time).toLocaleString('sv')

function Attributes({ record }: { readonly record: ShownRecord }) {
  const { headers = {}, null_headers: nulls, type, producer_timestamp_ms: producedMs } = record
  const pairs = Object.entries(headers).flatMap(([name, values]) =>
    [values].flat().map(value => [name, value] as const),
  )
  const facts = [
    ...(type === undefined ? [] : [`type ${type}`]),
    ...(producedMs === undefined ? [] : [`produced ${timeText(producedMs)}`]),
  ]
  if (pairs.length + facts.length === 0) return null
  return (
    <div class="attributes">
      {pairs.map(([name, value], i) => (
        <div key={i}>
          <Bytes bytes={name} />: {nulls?.includes(i) ? <i>null</i> : <Text bytes={value} />}
        </div>
      ))}
      {facts.length > 0 && <i>{facts.join(', ')}</i>}
    </div>
  )
}

/** Long text and JSON can be expanded. */
function Text({ bytes }: { readonly bytes: JsonBytes }) {
  const text = textOf(bytes)
  const [isOpen, setOpen] = useState(false)
  if (text === '') return <i>empty</i>
  if (text.length <= shortChars && !/^\s*[[{]/.test(text)) return <Bytes bytes={text} />
  return (
    <details onToggle={event => setOpen(event.currentTarget.open)}>
      <summary>
        <Bytes bytes={text.length > shortChars ? `${text.slice(0, shortChars)}…` : text} />
      </summary>
      {isOpen && (
        <pre class="user-text">
          <Bytes bytes={readable(text)} />
        </pre>
      )}
    </details>
  )
}
