/** A line chart of the last five minutes. Hovering shows the values at that time; screen readers get a summary. */
import { useState } from 'preact/hooks'

export interface ChartLine {
  readonly name: string
  readonly tone: 'first' | 'second' | 'bad'
  /** A null value is a gap. */
  readonly values: readonly (number | null)[]
  /** Whether the area under the line is filled. */
  readonly isArea?: boolean
}

const width = 300
const height = 88
const minutes = 5

export function Chart({
  title,
  lines,
  text,
}: {
  readonly title: string
  /** All lines have the same length, with one value per second up to now. */
  readonly lines: readonly ChartLine[]
  readonly text: (value: number) => string
}) {
  const [at, setAt] = useState<number | null>(null)
  const seconds = minutes * 60
  const highest = Math.max(0, ...lines.flatMap(({ values }) => values.map(value => value ?? 0)))
  const top = niceAbove(highest)
  const length = lines[0]?.values.length ?? 0
  // Omit the failure line while it is zero, because a red baseline looks like an alarm.
  const drawn = lines.filter(
    ({ tone, values }) => tone !== 'bad' || values.some(value => value !== null && value > 0),
  )
  const xOf = (i: number) => width - ((length - 1 - i) / (seconds - 1)) * width
  const yOf = (value: number) => height - (value / top) * (height - 4)
  const shownAt = at ?? length - 1
  const onPointerMove = (event: PointerEvent) => {
    const { left, width: wide } = (event.currentTarget as Element).getBoundingClientRect()
    const second = Math.round(((event.clientX - left) / wide) * (seconds - 1)) - (seconds - length)
    setAt(second >= 0 && second < length ? second : null)
  }
  return (
    <figure class="chart">
      <figcaption>
        <h2>{title}</h2>
        <ul class="legend">
          {lines.map(({ name, tone, values }) => (
            <li key={name} class={tone}>
              <b>
                {latest(values, shownAt, at === null) === null
                  ? '–'
                  : text(latest(values, shownAt, at === null)!)}
              </b>{' '}
              {name}
            </li>
          ))}
        </ul>
      </figcaption>
      <svg
        viewBox={`0 0 ${width} ${height}`}
        preserveAspectRatio="none"
        role="img"
        aria-label={`${title} over five minutes, at most ${text(highest)}`}
        onPointerMove={onPointerMove}
        onPointerLeave={() => setAt(null)}
      >
        <path
          class="grid"
          d={`M0 ${yOf(top)}H${width}M0 ${yOf(top / 2)}H${width}M0 ${height - 0.5}H${width}`}
        />
        {drawn.map(({ name, tone, values, isArea }) => (
          <g key={name} class={tone}>
            {isArea && <path class="area" d={pathOf(values, xOf, yOf, height)} />}
            <path class="line" d={pathOf(values, xOf, yOf, null)} />
          </g>
        ))}
        {at !== null && <path class="cursor" d={`M${xOf(at)} 0V${height}`} />}
      </svg>
      <div class="axis" aria-hidden="true">
        <span class="top">{text(top)}</span>
        <span>{at === null ? `${minutes} min ago` : `${length - 1 - at} s ago`}</span>
        <span>now</span>
      </div>
    </figure>
  )
}

/** Latencies have gaps in seconds without requests, so the current value may be a few seconds old. */
function latest(values: readonly (number | null)[], at: number, isNow: boolean): number | null {
  for (let i = at; i >= Math.max(0, at - (isNow ? 5 : 0)); i--) if (values[i] != null) return values[i]!
  return null
}

function pathOf(
  values: readonly (number | null)[],
  xOf: (i: number) => number,
  yOf: (value: number) => number,
  floor: number | null,
): string {
  let path = ''
  let from: number | null = null
  const close = (to: number) => {
    if (from !== null && floor !== null)
      path += `L${xOf(to).toFixed(1)} ${floor}L${xOf(from).toFixed(1)} ${floor}Z`
    from = null
  }
  values.forEach((value, i) => {
    if (value === null) {
      close(i - 1)
      return
    }
    path += `${from === null ? 'M' : 'L'}${xOf(i).toFixed(1)} ${yOf(value).toFixed(1)}`
    from ??= i
  })
  close(values.length - 1)
  return path
}

function niceAbove(value: number): number {
  if (value <= 0) return 1
  const unit = 10 ** Math.floor(Math.log10(value))
  return [1, 1.5, 2, 3, 5, 7.5, 10].map(step => step * unit).find(step => step >= value) ?? 10 * unit
}
