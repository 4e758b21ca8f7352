/** A world map with geo objects. It pans and zooms with the pointer and the keyboard. */
import { useEffect, useMemo, useRef, useState } from 'preact/hooks'
import { amount, listText } from '../../base/lib/plural.ts'
import { type GeoObject, type Marker, markersOf } from './markers.ts'

/** The visible part of the earth, in degrees. `y` grows to the south, and the height is half the width. */
interface Frame {
  readonly x: number
  readonly y: number
  readonly width: number
}

const degreesMax = 360
const degreesMin = 0.02
/** The diameter of the largest marker. */
const markerPixels = 30
/** A pointer that moves no further than this has clicked, not dragged. */
const clickPixelsMax = 4
const wholeEarth: Frame = { x: -180, y: -90, width: degreesMax }
const arrows: Readonly<Record<string, readonly [number, number]>> = {
  ArrowLeft: [-1, 0],
  ArrowRight: [1, 0],
  ArrowUp: [0, -1],
  ArrowDown: [0, 1],
}

export function WorldMap({ objects }: { readonly objects: readonly GeoObject[] }) {
  const [land, setLand] = useState('')
  const [frame, showFrame] = useState(() => frameOf(objects))
  /** Until the user chooses a frame, it grows to include new objects. */
  const isChosen = useRef(false)
  const setFrame: typeof showFrame = next => {
    isChosen.current = true
    showFrame(next)
  }
  useEffect(() => {
    if (!isChosen.current && (frame === wholeEarth || !objects.every(each => contains(frame, each))))
      showFrame(frameOf(objects))
  }, [objects])
  const [pixels, setPixels] = useState(1_000)
  const [hoveredId, setHoveredId] = useState<string | null>(null)
  const drag = useRef<{ x: number; y: number; frame: Frame } | null>(null)
  const svg = useRef<SVGSVGElement>(null)
  const zoom = (factor: number, at = { x: 0.5, y: 0.5 }) =>
    setFrame(before => {
      const width = Math.min(degreesMax, Math.max(degreesMin, before.width * factor))
      const growth = width - before.width
      return clamped({ width, x: before.x - growth * at.x, y: before.y - (growth / 2) * at.y })
    })
  const positionOf = ({ clientX, clientY }: MouseEvent) => {
    const { left, top, width, height } = svg.current!.getBoundingClientRect()
    return { x: (clientX - left) / width, y: (clientY - top) / height }
  }
  useEffect(() => {
    // The map remains usable if the outline fails to load.
    import('./land.ts').then(
      module => setLand(module.land),
      () => {},
    )
    const element = svg.current!
    const observer = new ResizeObserver(() => setPixels(Math.max(1, element.clientWidth)))
    observer.observe(element)
    // The listener must not be passive, or the page would scroll too.
    const onWheel = (event: WheelEvent) => {
      event.preventDefault()
      zoom(event.deltaY > 0 ? 1.25 : 0.8, positionOf(event))
    }
    element.addEventListener('wheel', onWheel, { passive: false })
    return () => {
      observer.disconnect()
      element.removeEventListener('wheel', onWheel)
    }
  }, [])
  const scale = pixels / frame.width
  const onPointerMove = ({ clientX, clientY }: PointerEvent) => {
    if (drag.current === null) return
    const { x, y, frame } = drag.current
    setFrame(clamped({ ...frame, x: frame.x - (clientX - x) / scale, y: frame.y - (clientY - y) / scale }))
  }
  const onPointerUp = (event: PointerEvent) => {
    const start = drag.current
    drag.current = null
    if (start !== null && Math.hypot(event.clientX - start.x, event.clientY - start.y) <= clickPixelsMax)
      zoom(0.4, positionOf(event))
  }
  const onKeyDown = (event: KeyboardEvent) => {
    const arrow = arrows[event.key]
    const step = frame.width / 10
    if (arrow !== undefined)
      setFrame(clamped({ ...frame, x: frame.x + arrow[0] * step, y: frame.y + arrow[1] * step }))
    else if (event.key === '+') zoom(0.5)
    else if (event.key === '-') zoom(2)
    else return
    event.preventDefault()
  }
  const markers = useMemo(() => markersOf(objects, markerPixels / scale), [objects, scale])
  const hovered = markers.find(marker => marker.objects[0]!.id === hoveredId)
  return (
    <div class="map">
      <svg
        ref={svg}
        viewBox={`0 0 ${pixels} ${pixels / 2}`}
        role="img"
        aria-label={`A map with ${amount(objects.length, 'geo object')}. Arrow keys pan; + and - zoom.`}
        // biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard pans and zooms the map
        tabIndex={0}
        onKeyDown={onKeyDown}
        onPointerDown={event => {
          drag.current = { x: event.clientX, y: event.clientY, frame }
          event.currentTarget.setPointerCapture(event.pointerId)
        }}
        onPointerMove={onPointerMove}
        onPointerUp={onPointerUp}
      >
        <g transform={`scale(${scale}) translate(${-frame.x} ${-frame.y})`}>
          <path class="grid" d={gridPath(frame)} />
          <path class="land" d={land} />
        </g>
        {markers.map(marker => {
          const [x, y] = [(marker.x - frame.x) * scale, (marker.y - frame.y) * scale]
          if (Math.min(x, y, pixels - x, pixels / 2 - y) < -markerPixels) return null
          const count = marker.objects.length
          return (
            <g
              key={marker.objects[0]!.id}
              class="marker"
              transform={`translate(${x} ${y})`}
              onPointerEnter={() => setHoveredId(marker.objects[0]!.id)}
            >
              <circle r={count === 1 ? 4 : Math.min(markerPixels / 2, 7 + 3 * Math.log10(count))} />
              {count > 1 && <text>{count < 1_000 ? count : `${(count / 1_000).toFixed(1)}k`}</text>}
            </g>
          )
        })}
      </svg>
      <p class="actions">
        <button type="button" onClick={() => zoom(0.5)}>
          Zoom in
        </button>
        <button type="button" onClick={() => zoom(2)}>
          Zoom out
        </button>
        <button
          type="button"
          onClick={() => {
            isChosen.current = false
            showFrame(frameOf(objects))
          }}
        >
          Show all
        </button>
        <span class="caption">
          {hovered === undefined
            ? 'Point at a marker to see its IDs. Click to zoom in.'
            : markerText(hovered)}
        </span>
        <span class="caption credit">Map data: Natural Earth</span>
      </p>
    </div>
  )
}

function markerText({ objects, x, y }: Marker): string {
  const ids = listText(objects.map(({ id }) => id))
  return objects.length === 1 ? `${ids}: ${-y}, ${x}` : ids
}

/** A frame that contains all objects, with a margin. */
function frameOf(objects: readonly GeoObject[]): Frame {
  if (objects.length === 0) return wholeEarth
  const [xs, ys] = [objects.map(({ x }) => x), objects.map(({ y }) => y)]
  const [west, east, north, south] = [Math.min(...xs), Math.max(...xs), Math.min(...ys), Math.max(...ys)]
  const width = Math.min(degreesMax, Math.max(20, (east - west) * 1.3, (south - north) * 2.6))
  return clamped({ width, x: (west + east - width) / 2, y: (north + south - width / 2) / 2 })
}

function contains({ x, y, width }: Frame, object: GeoObject): boolean {
  return object.x >= x && object.x <= x + width && object.y >= y && object.y <= y + width / 2
}

function clamped({ x, y, width }: Frame): Frame {
  return { width, x: Math.min(180 - width, Math.max(-180, x)), y: Math.min(90 - width / 2, Math.max(-90, y)) }
}

/** Lines of latitude and longitude at round degrees. */
function gridPath({ x, y, width }: Frame): string {
  const step = [60, 30, 10, 5, 1, 0.5, 0.1, 0.01].find(each => width / each >= 5) ?? 0.001
  let path = ''
  for (let at = Math.ceil(x / step) * step; at <= x + width; at += step) path += `M${at} ${y}v${width / 2}`
  for (let at = Math.ceil(y / step) * step; at <= y + width / 2; at += step) path += `M${x} ${at}h${width}`
  return path
}
