/** Draws the ring on a canvas whose middle is 0, 0 and whose radius is 1. */
import type { Picture } from '../../api/json/cluster-view.ts'
import { bands, type Hub, onCircle, seedRadius } from './geometry.ts'
import type { Replicas } from './replicas.ts'
import type { SlotBand, Theme } from './slots.ts'

export interface Scene {
  readonly picture: Picture
  readonly hubs: readonly Hub[]
  readonly replicas: Replicas
  readonly slots: SlotBand
  readonly theme: Theme
  /** The shard under the pointer. */
  readonly shard: number | null
}

const fullTurn = 2 * Math.PI
const quarter = fullTurn / 4
/** More of them would leave nothing between their edges. */
const dividedShardsMax = 256

/** `pixel`: its size, to draw lines by. */
export function paint(context: CanvasRenderingContext2D, scene: Scene, pixel: number): void {
  context.clearRect(-1, -1, 2, 2)
  context.drawImage(scene.slots.canvas, -1, -1, 2, 2)
  paintEdges(context, scene, pixel)
  paintTokens(context, scene)
  if (scene.shard !== null) paintChosen(context, scene, scene.shard, pixel)
  scene.hubs.forEach((hub, node) => {
    paintHub(context, scene, hub, node, pixel)
  })
  paintReplicas(context, scene, pixel)
}

function paintEdges(context: CanvasRenderingContext2D, { picture, theme }: Scene, pixel: number): void {
  const [from, to] = bands.slots
  const count = picture.shards.length
  context.strokeStyle = theme.background
  // Pixels have no soft edge of their own.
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

/** Between two tokens all points belong to the node of the second one. */
function paintTokens(context: CanvasRenderingContext2D, { picture, theme }: Scene): void {
  const tokens = picture.ring?.tokens ?? []
  const places = new Map(picture.cluster.nodes.map(({ nodeId }, i) => [nodeId, i]))
  const [from, to] = bands.tokens
  context.lineWidth = to - from - 0.004
  let before = (tokens.at(-1)?.[0] ?? 1) - 1
  for (const [at, node] of tokens) {
    const place = places.get(node)
    context.strokeStyle = place === undefined ? theme.line : theme.nodeColor(place)
    context.beginPath()
    context.arc(0, 0, (from + to) / 2, before * fullTurn - quarter, at * fullTurn - quarter)
    context.stroke()
    before = at
  }
}

/** Its slots, its point among the virtual nodes, and lines to its replicas. */
function paintChosen(context: CanvasRenderingContext2D, scene: Scene, shard: number, pixel: number): void {
  const { picture, theme, replicas } = scene
  const count = picture.shards.length
  const [from, to] = bands.slots
  const [begin, end] = [(shard / count) * fullTurn - quarter, ((shard + 1) / count) * fullTurn - quarter]
  context.strokeStyle = theme.ink
  context.lineWidth = 2 * pixel
  context.beginPath()
  context.arc(0, 0, to, begin, end)
  context.arc(0, 0, from, end, begin, true)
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
  const point = picture.ring?.points[shard]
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
  place: number,
  pixel: number,
): void {
  const { picture, theme } = scene
  const node = picture.cluster.nodes[place]!
  const isGone = node.isDown
  context.strokeStyle = isGone ? theme.bad : theme.line
  context.lineWidth = (isGone ? 2 : 1) * pixel
  context.setLineDash(isGone ? [6 * pixel, 4 * pixel] : [])
  context.beginPath()
  context.arc(hub.x, hub.y, hub.radius * 0.95, 0, fullTurn)
  context.stroke()
  context.setLineDash([])
  const size = Math.max(10.5 * pixel, Math.min(14 * pixel, hub.radius * 0.17))
  const second = isGone
    ? `silent ${Math.round(node.silentMs / 1_000)} s`
    : `leads ${node.leaders} of ${node.replicas}`
  const isRoomy = hub.radius * 2 > 90 * pixel
  const y = hub.y + hub.radius * (isRoomy ? 0.6 : 0.66)
  context.textAlign = 'center'
  context.fillStyle = isGone ? theme.bad : theme.ink
  write(context, node.nodeId, hub.x, y, size, 600, hub.radius * 1.5)
  if (!isRoomy) return
  context.fillStyle = isGone ? theme.bad : theme.muted
  write(context, second, hub.x, y + size * 1.25, size * 0.86, 400, hub.radius * 1.3)
}

/** Fonts below a pixel are not drawn: the text is drawn large, and the canvas smaller. */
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
  const { picture, hubs, theme, replicas, shard: chosen } = scene
  const { nodes } = picture.cluster
  const places = new Map(nodes.map(({ nodeId }, i) => [nodeId, i]))
  const down = new Set(nodes.filter(node => node.isDown).map(({ nodeId }) => nodeId))
  const most = Math.max(...nodes.map(({ replicas: count }) => count))
  for (const { shard, node, x, y, size, role } of replicas.dots.values()) {
    const place = places.get(node)
    const hub = hubs[place ?? 0]!
    const radius = seedRadius(hub, most) * size * (role === 'leader' ? 1 : 0.62)
    const color = place === undefined ? theme.muted : theme.nodeColor(place)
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
    if (shard !== chosen) continue
    context.strokeStyle = theme.ink
    context.lineWidth = 2 * pixel
    context.stroke()
  }
}
