/** Draws the ring on a canvas with the center at (0, 0) and a radius of 1. */
import { stateWord } from '../../../base/api/health/availability.ts'
import type { Overview } from '../../../base/api/json/cluster-view.ts'
import { bands, type Hub, onCircle, seedRadius } from './geometry.ts'
import type { Replicas } from './replicas.ts'
import type { SlotBand, Theme } from './slots.ts'

export interface Scene {
  readonly overview: Overview
  readonly hubs: readonly Hub[]
  readonly replicas: Replicas
  readonly slots: SlotBand
  readonly theme: Theme
  /** The shard under the pointer. */
  readonly shard: number | null
}

const fullTurn = 2 * Math.PI
const quarter = fullTurn / 4
/** With more shards than this, the dividers would cover the slots. */
const dividedShardsMax = 256

/** `pixel` is the size of a CSS pixel in canvas units. */
export function paint(context: CanvasRenderingContext2D, scene: Scene, pixel: number): void {
  context.clearRect(-1, -1, 2, 2)
  context.drawImage(scene.slots.canvas, -1, -1, 2, 2)
  paintEdges(context, scene, pixel)
  paintTokens(context, scene)
  if (scene.shard !== null) paintSelected(context, scene, scene.shard, pixel)
  scene.hubs.forEach((hub, node) => {
    paintHub(context, scene, hub, node, pixel)
  })
  paintReplicas(context, scene, pixel)
}

function paintEdges(context: CanvasRenderingContext2D, { overview, theme }: Scene, pixel: number): void {
  const [from, to] = bands.slots
  const count = overview.shards.length
  context.strokeStyle = theme.background
  // These strokes hide the jagged edges of the slot bitmap.
  context.lineWidth = 2 * pixel
  for (const radius of [from, to]) {
    context.beginPath()
    context.arc(0, 0, radius, 0, fullTurn)
    context.stroke()
  }
  if (count > dividedShardsMax) return
  context.lineWidth = (count > 64 ? 0.75 : 1.5) * pixel
  context.beginPath()
  for (let shard = 0; shard < count; shard++) {
    const [inner, outer] = [onCircle(shard / count, from), onCircle(shard / count, to)]
    context.moveTo(inner.x, inner.y)
    context.lineTo(outer.x, outer.y)
  }
  context.stroke()
}

/** The arc between two tokens belongs to the node of the second token. */
function paintTokens(context: CanvasRenderingContext2D, { overview, theme }: Scene): void {
  const tokens = overview.ring?.tokens ?? []
  const indexes = new Map(overview.cluster.nodes.map(({ nodeId }, i) => [nodeId, i]))
  const [from, to] = bands.tokens
  context.lineWidth = to - from - 0.004
  let before = (tokens.at(-1)?.[0] ?? 1) - 1
  for (const [at, node] of tokens) {
    const index = indexes.get(node)
    context.strokeStyle = index === undefined ? theme.line : theme.nodeColor(index)
    context.beginPath()
    context.arc(0, 0, (from + to) / 2, before * fullTurn - quarter, at * fullTurn - quarter)
    context.stroke()
    before = at
  }
}

/** Highlights a shard: its slots, its point on the hash ring, and lines to its replicas. */
function paintSelected(context: CanvasRenderingContext2D, scene: Scene, shard: number, pixel: number): void {
  const { overview, theme, replicas } = scene
  const count = overview.shards.length
  const [from, to] = bands.slots
  const [start, end] = [(shard / count) * fullTurn - quarter, ((shard + 1) / count) * fullTurn - quarter]
  context.strokeStyle = theme.ink
  context.lineWidth = 2 * pixel
  context.beginPath()
  context.arc(0, 0, to, start, end)
  context.arc(0, 0, from, end, start, true)
  context.closePath()
  context.stroke()
  const middle = onCircle((shard + 0.5) / count, from)
  for (const dot of replicas.dots.values()) {
    if (dot.shard !== shard || dot.role === 'gone') continue
    context.setLineDash(dot.role === 'leader' ? [] : [4 * pixel, 4 * pixel])
    context.beginPath()
    context.moveTo(middle.x, middle.y)
    context.quadraticCurveTo(middle.x * 0.6, middle.y * 0.6, dot.x, dot.y)
    context.stroke()
  }
  context.setLineDash([])
  const point = overview.ring?.points[shard]
  if (point === undefined) return
  const tip = onCircle(point, bands.tokens[0] - 0.004)
  const [left, right] = [onCircle(point - 0.004, bands.tokens[1]), onCircle(point + 0.004, bands.tokens[1])]
  context.fillStyle = theme.ink
  context.beginPath()
  context.moveTo(tip.x, tip.y)
  context.lineTo(left.x, left.y)
  context.lineTo(right.x, right.y)
  context.fill()
}

function paintHub(
  context: CanvasRenderingContext2D,
  scene: Scene,
  hub: Hub,
  index: number,
  pixel: number,
): void {
  const { overview, theme } = scene
  const node = overview.cluster.nodes[index]!
  const isGone = node.isDown
  context.strokeStyle = isGone ? theme.bad : theme.line
  context.lineWidth = (isGone ? 2 : 1) * pixel
  context.setLineDash(isGone ? [6 * pixel, 4 * pixel] : [])
  context.beginPath()
  context.arc(hub.x, hub.y, hub.radius * 0.95, 0, fullTurn)
  context.stroke()
  context.setLineDash([])
  const size = Math.max(10.5 * pixel, Math.min(14 * pixel, hub.radius * 0.17))
  const second = isGone ? stateWord(node.state, true) : `leads ${node.leaders} of ${node.replicas}`
  const isLarge = hub.radius * 2 > 90 * pixel
  const y = hub.y + hub.radius * (isLarge ? 0.6 : 0.66)
  context.textAlign = 'center'
  context.fillStyle = isGone ? theme.bad : theme.ink
  write(context, node.nodeId, hub.x, y, size, 600, hub.radius * 1.5)
  if (!isLarge) return
  context.fillStyle = isGone ? theme.bad : theme.muted
  write(context, second, hub.x, y + size * 1.25, size * 0.86, 400, hub.radius * 1.3)
}

/** Browsers do not draw fonts smaller than one unit, so this draws large text on a scaled-down canvas. */
function write(
  context: CanvasRenderingContext2D,
  text: string,
  x: number,
  y: number,
  size: number,
  weight: number,
  widthMax: number,
): void {
  const scale = size / 100
  context.save()
  context.translate(x, y)
  context.scale(scale, scale)
  context.font = `${weight} 100px system-ui, sans-serif`
  context.fillText(text, 0, 0, widthMax / scale)
  context.restore()
}

function paintReplicas(context: CanvasRenderingContext2D, scene: Scene, pixel: number): void {
  const { overview, hubs, theme, replicas, shard: selected } = scene
  const { nodes } = overview.cluster
  const indexes = new Map(nodes.map(({ nodeId }, i) => [nodeId, i]))
  const down = new Set(nodes.filter(node => node.isDown).map(({ nodeId }) => nodeId))
  const max = Math.max(...nodes.map(({ replicas: count }) => count))
  for (const { shard, node, x, y, size, role } of replicas.dots.values()) {
    const index = indexes.get(node)
    const hub = hubs[index ?? 0]!
    const radius = seedRadius(hub, max) * size * (role === 'leader' ? 1 : 0.62)
    const color = index === undefined ? theme.muted : theme.nodeColor(index)
    context.beginPath()
    context.arc(x, y, Math.max(radius, 0.6 * pixel), 0, fullTurn)
    if (down.has(node) || role === 'learner') {
      context.strokeStyle = down.has(node) ? theme.bad : color
      context.lineWidth = 1.2 * pixel
      context.stroke()
    } else {
      context.fillStyle = color
      context.globalAlpha = role === 'leader' ? 1 : 0.42
      context.fill()
      context.globalAlpha = 1
    }
    if (shard !== selected) continue
    context.strokeStyle = theme.ink
    context.lineWidth = 2 * pixel
    context.stroke()
  }
}
