/** Things with a position on a map: all of a namespace, as far as a picture can show them. */
import { useEffect, useRef, useState } from 'preact/hooks'
import type { JsonBytes } from '../../api/json/bytes.ts'
import { amount } from '../../lib/plural.ts'
import { type Reply, run } from '../api.ts'
import { Command, Trouble, useLoaded } from '../parts.tsx'
import { textOf } from '../text.ts'

const thingsMax = 5_000
const everyMs = 3_000
/** Degrees, at the widest and the nearest. */
const widest = 360
const nearest = 0.02

interface Thing {
  readonly id: string
  readonly x: number
  readonly y: number
}

/** The part of the earth that is seen; y grows to the south. */
interface Frame {
  readonly x: number
  readonly y: number
  readonly width: number
}

const whole: Frame = { x: -180, y: -90, width: widest }

export function PlacesView({ namespace }: { readonly namespace: string }) {
  const { value: namespaces, problem } = useLoaded('namespaces', async signal =>
    pairsOf(await run(['GEO.LIST'], signal)).map(([name, count]) => ({ name, count: Number(count) })),
  )
  const chosen = namespace || namespaces?.[0]?.name || ''
  return (
    <>
      <h1>Places</h1>
      {problem !== null && <Trouble problem={problem} />}
      {namespaces?.length === 0 && namespace === '' && (
        <div class="empty">
          <p>Nothing has a position yet. Say where something is:</p>
          <p>
            <Command words={['geo', 'save', 'fleet', 'truck7', '33.5', '-112.2']} />
          </p>
        </div>
      )}
      {(namespaces?.length ?? 0) > 1 && (
        <nav class="choices" aria-label="Namespaces">
          {namespaces!.map(({ name, count }) => (
            <a
              key={name}
              href={`#/places/${encodeURIComponent(name)}`}
              aria-current={name === chosen ? 'true' : undefined}
            >
              {name} <small>{count.toLocaleString('en')}</small>
            </a>
          ))}
        </nav>
      )}
      {chosen !== '' && <Places key={chosen} namespace={chosen} />}
    </>
  )
}

function Places({ namespace }: { readonly namespace: string }) {
  const load = async (signal: AbortSignal): Promise<Thing[]> => {
    const area = ['BOX', '-90', '-180', '90', '180', 'LIMIT', String(thingsMax)]
    return pairsOf(await run(['GEO.WITHIN', namespace, ...area], signal)).map(([id, position]) => {
      const [latitude, longitude] = position.split(' ').map(Number) as [number, number]
      return { id, x: longitude, y: -latitude }
    })
  }
  const { value: things, problem } = useLoaded(namespace, load, everyMs)
  if (things === null)
    return problem === null ? <p class="waiting">Looking …</p> : <Trouble problem={problem} />
  return (
    <>
      <p class="lead">
        {things.length >= thingsMax
          ? `The first ${amount(things.length, 'thing')}`
          : amount(things.length, 'thing')}{' '}
        in {namespace}.
      </p>
      {problem !== null && <Trouble problem={problem} />}
      <Earth things={things} />
    </>
  )
}

function Earth({ things }: { readonly things: readonly Thing[] }) {
  const [land, setLand] = useState('')
  const [frame, setFrame] = useState(() => frameOf(things))
  const [named, setNamed] = useState<Thing | null>(null)
  const drag = useRef<{ x: number; y: number; frame: Frame } | null>(null)
  const picture = useRef<SVGSVGElement>(null)
  useEffect(() => {
    // Without the outline the things are where they are all the same.
    import('../land.ts').then(
      module => setLand(module.land),
      () => {},
    )
  }, [])
  const zoom = (factor: number, at = { x: 0.5, y: 0.5 }) =>
    setFrame(before => {
      const width = Math.min(widest, Math.max(nearest, before.width * factor))
      const grown = width - before.width
      return inside({ width, x: before.x - grown * at.x, y: before.y - (grown / 2) * at.y })
    })
  useEffect(() => {
    // By hand: frameworks listen to wheels passively, and then the page would scroll as well.
    const onWheel = (event: WheelEvent) => {
      event.preventDefault()
      const { left, top, width, height } = picture.current!.getBoundingClientRect()
      zoom(event.deltaY > 0 ? 1.25 : 0.8, {
        x: (event.clientX - left) / width,
        y: (event.clientY - top) / height,
      })
    }
    picture.current!.addEventListener('wheel', onWheel, { passive: false })
    return () => picture.current?.removeEventListener('wheel', onWheel)
  }, [])
  const onPointerMove = (event: PointerEvent) => {
    if (drag.current === null) return
    const { x, y, frame } = drag.current
    const perPixel = frame.width / picture.current!.clientWidth
    setFrame(
      inside({
        ...frame,
        x: frame.x - (event.clientX - x) * perPixel,
        y: frame.y - (event.clientY - y) * perPixel,
      }),
    )
  }
  const onKeyDown = (event: KeyboardEvent) => {
    const steps: Readonly<Record<string, readonly [number, number]>> = {
      ...{ ArrowLeft: [-1, 0], ArrowRight: [1, 0], ArrowUp: [0, -1], ArrowDown: [0, 1] },
    }
    const step = steps[event.key]
    if (step !== undefined) {
      const far = frame.width / 10
      setFrame(inside({ ...frame, x: frame.x + step[0] * far, y: frame.y + step[1] * far }))
    } else if (event.key === '+') zoom(0.5)
    else if (event.key === '-') zoom(2)
    else return
    event.preventDefault()
  }
  const { x, y, width } = frame
  return (
    <div class="map">
      <svg
        ref={picture}
        viewBox={`${x} ${y} ${width} ${width / 2}`}
        role="img"
        aria-label={`A map with ${amount(things.length, 'thing')}; arrow keys move it, + and - change its scale`}
        // biome-ignore lint/a11y/noNoninteractiveTabindex: it is moved by keys
        tabIndex={0}
        onKeyDown={onKeyDown}
        onPointerDown={event => {
          drag.current = { x: event.clientX, y: event.clientY, frame }
          event.currentTarget.setPointerCapture(event.pointerId)
        }}
        onPointerMove={onPointerMove}
        onPointerUp={() => {
          drag.current = null
        }}
      >
        <path class="grid" d={gridPath(frame)} />
        <path class="land" transform="scale(0.1)" d={land} />
        {things.map(thing => (
          <path
            key={thing.id}
            class="thing"
            d={`M${thing.x} ${thing.y}h0`}
            onPointerEnter={() => setNamed(thing)}
          >
            <title>{thing.id}</title>
          </path>
        ))}
      </svg>
      <p class="actions">
        <button type="button" onClick={() => zoom(0.5)}>
          Nearer
        </button>
        <button type="button" onClick={() => zoom(2)}>
          Further
        </button>
        <button type="button" onClick={() => setFrame(frameOf(things))}>
          All things
        </button>
        <span class="caption">
          {named === null ? 'Point at a thing to see its name.' : `${named.id}: ${-named.y}, ${named.x}`}
        </span>
      </p>
    </div>
  )
}

/** All things with some room around them. */
function frameOf(things: readonly Thing[]): Frame {
  if (things.length === 0) return whole
  const [xs, ys] = [things.map(({ x }) => x), things.map(({ y }) => y)]
  const [west, east] = [xs.reduce((a, b) => Math.min(a, b)), xs.reduce((a, b) => Math.max(a, b))]
  const [north, south] = [ys.reduce((a, b) => Math.min(a, b)), ys.reduce((a, b) => Math.max(a, b))]
  const width = Math.min(widest, Math.max(20, (east - west) * 1.3, (south - north) * 2.6))
  return inside({ width, x: (west + east - width) / 2, y: (north + south - width / 2) / 2 })
}

function inside({ x, y, width }: Frame): Frame {
  return {
    width,
    x: Math.min(180 - width, Math.max(-180, x)),
    y: Math.min(90 - width / 2, Math.max(-90, y)),
  }
}

/** Some lines of latitude and longitude, at round degrees. */
function gridPath({ x, y, width }: Frame): string {
  const step = [60, 30, 10, 5, 1, 0.5, 0.1, 0.01].find(each => width / each >= 5) ?? 0.001
  let path = ''
  for (let at = Math.ceil(x / step) * step; at <= x + width; at += step) path += `M${at} ${y}v${width / 2}`
  for (let at = Math.ceil(y / step) * step; at <= y + width / 2; at += step) path += `M${x} ${at}h${width}`
  return path
}

function pairsOf({ reply }: Reply): [string, string][] {
  return (reply as { key: JsonBytes; value: JsonBytes }[]).map(({ key, value }) => [
    textOf(key),
    textOf(value),
  ])
}
