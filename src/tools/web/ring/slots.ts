/** The slot band as a bitmap. The slot of each pixel is precomputed, so a repaint takes one lookup per pixel. */

import { isAvailable } from '../../../base/api/health/availability.ts'
import { addHeat, heatLevel } from '../../../base/api/heat.ts'
import type { Overview } from '../../../base/api/json/cluster-view.ts'
import { shardOfSlot, slotCount } from '../../../base/api/slot.ts'
import { mix, type Rgb, rgbOf } from '../colors.ts'
import { slotAt } from './geometry.ts'

export interface Theme {
  readonly background: string
  readonly ink: string
  readonly muted: string
  readonly line: string
  readonly bad: string
  readonly isDark: boolean
  readonly nodeColor: (index: number) => string
}

/** The number of distinguishable load levels. */
const levels = 56
const noSlot = 0xffff

export class SlotBand {
  readonly canvas = document.createElement('canvas')
  private slots = new Uint16Array(0)
  private readonly colors = new Uint32Array(slotCount + 1)
  /** The displayed colors, which approach `wanted` over a few frames. */
  private readonly shown = new Float32Array(slotCount * 3)
  private readonly wanted = new Float32Array(slotCount * 3)

  resize(size: number): void {
    if (this.canvas.width === size) return
    this.canvas.width = this.canvas.height = size
    this.slots = new Uint16Array(size * size).fill(noSlot)
    const half = size / 2
    for (let y = 0; y < size; y++)
      for (let x = 0; x < size; x++) {
        const slot = slotAt({ x: (x + 0.5 - half) / half, y: (y + 0.5 - half) / half })
        if (slot !== null) this.slots[y * size + x] = slot
      }
  }

  update({ shards, heat }: Overview, theme: Theme): void {
    const rates = new Float32Array(slotCount)
    addHeat(heat, rates)
    const background = rgbOf(theme.background)
    const hot: Rgb = theme.isDark ? [255, 255, 255] : [10, 18, 28]
    const bad = rgbOf(theme.bad)
    const own = new Map<number, Rgb>()
    for (let slot = 0; slot < slotCount; slot++) {
      const [leader, , , , state] = shards[shardOfSlot(slot, shards.length)]!
      const isFailed = !isAvailable(state)
      let color = isFailed ? bad : own.get(leader)
      if (color === undefined) {
        color = rgbOf(leader < 0 ? theme.muted : theme.nodeColor(leader))
        own.set(leader, color)
      }
      const heat = heatLevel(rates[slot]!) / levels
      // Unavailable slots are striped, so that they do not depend on color alone.
      const rest = isFailed ? (slot + (slot >> 4)) % 4 < 2 : false
      const share = rest ? 0.1 : isFailed ? 0.9 : heat === 0 ? 0.34 : 0.55 + Math.min(0.45, heat * 1.1)
      const base = mix(background, color, share)
      const [red, green, blue] = heat > 0.45 ? mix(base, hot, (heat - 0.45) * 1.1) : base
      this.wanted.set([red, green, blue], slot * 3)
    }
  }

  /** Returns whether any color is still changing. */
  advance(share: number): boolean {
    const { shown, wanted } = this
    let isMoving = false
    for (let i = 0; i < shown.length; i++) {
      const rest = wanted[i]! - shown[i]!
      if (rest === 0) continue
      if (Math.abs(rest) < 1.5 || share === 1) shown[i] = wanted[i]!
      else {
        shown[i]! += rest * share
        isMoving = true
      }
    }
    return isMoving
  }

  paint(): void {
    const { shown, colors, slots, canvas } = this
    for (let slot = 0; slot < slotCount; slot++) {
      const [red, green, blue] = [shown[slot * 3]!, shown[slot * 3 + 1]!, shown[slot * 3 + 2]!]
      // Assumes a little-endian platform, as all current browsers do.
      colors[slot] = (0xff000000 | (blue << 16) | (green << 8) | red) >>> 0
    }
    const context = canvas.getContext('2d')!
    const image = context.createImageData(canvas.width, canvas.height)
    const pixels = new Uint32Array(image.data.buffer)
    for (let i = 0; i < slots.length; i++) {
      const slot = slots[i]!
      if (slot !== noSlot) pixels[i] = colors[slot]!
    }
    context.putImageData(image, 0, 0)
  }
}
