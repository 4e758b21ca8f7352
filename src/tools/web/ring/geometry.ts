/**
 * The layout of the ring, in fractions of its radius. Angles start at the top and run clockwise.
 *
 *   tokens   the virtual nodes of the hash ring, one arc each
 *   slots    16,384 cells, in columns of 16 from the outside in
 *   hubs     the nodes, each with its replicas
 */
import { slotCount } from '../../../base/api/slot.ts'

export const bands = { tokens: [0.965, 1], slots: [0.745, 0.95], hubs: 0.7 } as const
export const slotsPerColumn = 16
export const columns = slotCount / slotsPerColumn

export interface Point {
  readonly x: number
  readonly y: number
}

export interface Hub extends Point {
  readonly radius: number
}

/** `turn` is an angle from 0 to 1. */
export function onCircle(turn: number, radius: number): Point {
  const angle = turn * 2 * Math.PI
  return { x: Math.sin(angle) * radius, y: -Math.cos(angle) * radius }
}

/** The slot at a point, or null outside the slot band. */
export function slotAt({ x, y }: Point): number | null {
  const [from, to] = bands.slots
  const radius = Math.hypot(x, y)
  if (radius < from || radius >= to) return null
  const turn = (Math.atan2(x, -y) / (2 * Math.PI) + 1) % 1
  const column = Math.min(columns - 1, Math.floor(turn * columns))
  const row = Math.floor(((to - radius) / (to - from)) * slotsPerColumn)
  return column * slotsPerColumn + Math.min(slotsPerColumn - 1, row)
}

/** One circle per node, arranged inside the slot band. */
export function hubs(count: number): Hub[] {
  if (count === 1) return [{ x: 0, y: 0, radius: bands.hubs * 0.75 }]
  const half = Math.sin(Math.PI / count)
  const radius = Math.min(0.32, (bands.hubs * half) / (1 + half))
  return Array.from({ length: count }, (_, i) => ({
    ...onCircle(i / count, bands.hubs - radius),
    radius,
  }))
}

/** The position of replica `i` of `count` in a hub, on a sunflower spiral. */
export function seed(hub: Hub, i: number, count: number): Point {
  const radius = hub.radius * 0.62 * Math.sqrt((i + 0.5) / Math.max(count, 12))
  const angle = i * Math.PI * (3 - Math.sqrt(5))
  return { x: hub.x + Math.cos(angle) * radius, y: hub.y - hub.radius * 0.16 + Math.sin(angle) * radius }
}

/** The largest dot radius at which neighbors do not touch. */
export function seedRadius(hub: Hub, count: number): number {
  return (hub.radius * 0.62 * 0.8) / Math.sqrt(Math.max(count, 12))
}
