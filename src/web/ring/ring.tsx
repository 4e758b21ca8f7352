/**
 * The ring: nodes with their replicas inside, the slots around them by load and leader, the virtual nodes outside. It is
 * drawn while something moves and not otherwise. Shards are chosen with a pointer or the arrow keys; what the picture shows
 * of one stands below it as text.
 */
import { useEffect, useMemo, useRef, useState } from 'preact/hooks'
import { addHeat } from '../../api/heat.ts'
import type { Picture } from '../../api/json/cluster-view.ts'
import { shardOfSlot, slotCount, slotsOfShard } from '../../api/slot.ts'
import { amount, listText } from '../../lib/plural.ts'
import { countText } from '../format.ts'
import { isStill, useTheme } from '../theme.ts'
import { hubs, slotAt } from './geometry.ts'
import { paint, type Scene } from './paint.ts'
import { Replicas } from './replicas.ts'
import { SlotBand } from './slots.ts'

/** Of the colours' way that is left, a frame of 60 a second. */
const colorShare = 0.09
/** On large or dense displays more pixels show nothing more. */
const pixelsMax = 1_400

export function Ring({ picture }: { readonly picture: Picture }) {
  const canvas = useRef<HTMLCanvasElement>(null)
  const [shard, setShard] = useState<number | null>(null)
  const [size, setSize] = useState(0)
  const theme = useTheme()
  const parts = useMemo(() => ({ replicas: new Replicas(), slots: new SlotBand() }), [])
  const places = useMemo(() => hubs(picture.cluster.nodes.length), [picture.cluster.nodes.length])
  const scene = useRef<Scene>(null as never)
  scene.current = { picture, theme, shard, hubs: places, ...parts }
  const { shards } = picture

  useEffect(() => {
    const element = canvas.current!
    const observer = new ResizeObserver(() =>
      setSize(Math.min(pixelsMax, Math.round(element.clientWidth * devicePixelRatio))),
    )
    observer.observe(element)
    return () => observer.disconnect()
  }, [])

  useEffect(() => {
    if (size === 0) return
    const { replicas, slots } = parts
    slots.resize(size)
    slots.update(picture, theme)
    replicas.update(picture, places, isStill())
    const context = canvas.current!.getContext('2d')!
    let frame = 0
    let beforeMs = performance.now()
    let isPainted = false
    const draw = (nowMs: number) => {
      const passedMs = Math.min(100, Math.max(0, nowMs - beforeMs))
      beforeMs = nowMs
      const isFlying = replicas.advance(passedMs)
      const isChanging = slots.advance(isStill() ? 1 : 1 - (1 - colorShare) ** (passedMs / 16.7))
      if (isChanging || !isPainted) slots.paint()
      isPainted = true
      context.setTransform(size / 2, 0, 0, size / 2, size / 2, size / 2)
      paint(context, scene.current, (2 * devicePixelRatio) / size)
      // The last step of a colour is painted, too.
      if (isFlying || isChanging) frame = requestAnimationFrame(draw)
      else slots.paint()
    }
    frame = requestAnimationFrame(draw)
    return () => cancelAnimationFrame(frame)
  }, [picture.shards, picture.heat, picture.ring, picture.cluster.nodes, theme, size, shard, places])

  const pointOf = (event: PointerEvent) => {
    const { left, top, width } = canvas.current!.getBoundingClientRect()
    return { x: ((event.clientX - left) / width) * 2 - 1, y: ((event.clientY - top) / width) * 2 - 1 }
  }
  const shardUnder = (event: PointerEvent) => {
    const slot = slotAt(pointOf(event))
    return slot === null ? null : shardOfSlot(slot, shards.length)
  }
  const onPointerUp = (event: PointerEvent) => {
    const chosen = shardUnder(event)
    // A finger chooses first: what it chose is told below, with a link.
    if (chosen !== null) {
      if (event.pointerType === 'mouse') location.hash = `#/shards/${chosen}`
      else setShard(chosen)
      return
    }
    const { x, y } = pointOf(event)
    const node = places.findIndex(hub => Math.hypot(hub.x - x, hub.y - y) < hub.radius)
    const found = picture.cluster.nodes[node]
    if (found !== undefined) location.hash = `#/nodes/${encodeURIComponent(found.nodeId)}`
  }
  const onKeyDown = (event: KeyboardEvent) => {
    const step = { ArrowRight: 1, ArrowDown: 1, ArrowLeft: -1, ArrowUp: -1 }[event.key]
    if (step !== undefined) setShard(((shard ?? (step > 0 ? -1 : 0)) + step + shards.length) % shards.length)
    else if (event.key === 'Enter' && shard !== null) location.hash = `#/shards/${shard}`
    else if (event.key === 'Escape') setShard(null)
    else return
    event.preventDefault()
  }

  return (
    <div class="ring">
      <canvas
        ref={canvas}
        width={size}
        height={size}
        tabIndex={0}
        role="slider"
        aria-label="Shards around the ring; arrow keys choose one, Enter opens it"
        aria-valuemin={0}
        aria-valuemax={shards.length - 1}
        aria-valuenow={shard ?? 0}
        aria-valuetext={shard === null ? 'none chosen' : shardText(picture, shard)}
        onPointerMove={event => event.pointerType === 'mouse' && setShard(shardUnder(event))}
        onPointerLeave={event => event.pointerType === 'mouse' && setShard(null)}
        onPointerUp={onPointerUp}
        onKeyDown={onKeyDown}
      />
      <p class="caption">
        {shard === null ? (
          <>
            {slotCount.toLocaleString('en')} slots in {amount(shards.length, 'shard')}, coloured by leader,
            brighter with load. Inside, each dot is a replica; outside, the virtual nodes.
          </>
        ) : (
          <>
            <a href={`#/shards/${shard}`}>Shard {shard}</a>
            {shardText(picture, shard).slice(`Shard ${shard}`.length)}
          </>
        )}
      </p>
    </div>
  )
}

function shardText({ cluster: { nodes }, shards, heat }: Picture, shard: number): string {
  const [leader, voters, learners] = shards[shard]!
  const { from, to } = slotsOfShard(shard, shards.length)
  const rates = new Float32Array(slotCount)
  addHeat(heat, rates)
  const load = rates.subarray(from, to).reduce((sum, each) => sum + each, 0)
  const others = voters.filter(node => node !== leader).map(node => nodes[node]!.nodeId)
  return [
    `Shard ${shard}: slots ${from} to ${to - 1}`,
    leader < 0 ? 'no leader' : `led by ${nodes[leader]!.nodeId}`,
    ...(others.length > 0 ? [`followed by ${listText(others)}`] : []),
    ...(learners.length > 0 ? [`copied to ${listText(learners.map(node => nodes[node]!.nodeId))}`] : []),
    `${countText(load)} operations/s`,
  ].join(', ')
}
