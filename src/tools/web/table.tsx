/** A table that fits any screen: on a phone, each row becomes a block in which every cell has its own label. */
import type { ComponentChildren } from 'preact'
import { type Head, Heads } from './parts.tsx'

/** The first cell names the row. A row with fewer cells than columns stretches its last one. */
export type Row = readonly ComponentChildren[]

export function Table(props: {
  readonly label: string
  readonly heads: readonly Head[]
  readonly rows: readonly Row[]
}) {
  const columns = props.heads.map(head => (typeof head === 'string' ? ([head, undefined] as const) : head))
  return (
    <div class="scroll">
      <table class="wide stacked" aria-label={props.label}>
        <Heads heads={props.heads} />
        <tbody>
          {props.rows.map((row, position) => (
            <tr key={position}>
              {row.map((cell, i) => {
                const [text, style] = columns[i]!
                const span = i === row.length - 1 ? columns.length - i : 1
                if (span > 1)
                  return (
                    <td key={text} colSpan={span}>
                      {cell}
                    </td>
                  )
                const Cell = i === 0 ? 'th' : 'td'
                return (
                  <Cell key={text} scope={i === 0 ? 'row' : undefined} class={style} data-label={text}>
                    {cell}
                  </Cell>
                )
              })}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  )
}
