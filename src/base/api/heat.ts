/**
 * Encodes the load of every slot as text: one character per active slot on a logarithmic scale, and one or a few
 * characters per run of idle slots. An idle cluster takes one character and a loaded one 16 KB. Nodes exchange the text,
 * and the web UI draws it.
 *
 *   # … Z    an active slot; the rate doubles every three characters
 *   ] … k    2^0 … 2^14 idle slots
 *
 * None of these characters needs escaping in JSON.
 */
const activeCode = 35
const idleCode = 93
const levelMax = 55
const stepsPerDoubling = 3
/** Operations per second at the first level. A slot below half this rate is idle. */
const rateMin = 0.1

/** Returns 0 for an idle slot, and otherwise a level from 1 to `levelMax` + 1. */
export function heatLevel(rate: number): number {
  if (rate < rateMin / 2) return 0
  const steps = Math.round(Math.log2(rate / rateMin) * stepsPerDoubling)
  return 1 + Math.min(levelMax, Math.max(0, steps))
}

export function rateOfLevel(level: number): number {
  return level === 0 ? 0 : rateMin * 2 ** ((level - 1) / stepsPerDoubling)
}

export function packHeat(rates: Float32Array): string {
  let text = ''
  let idle = 0
  const endRun = () => {
    for (let power = 14; idle > 0; power--) {
      for (; idle >= 2 ** power; idle -= 2 ** power) text += String.fromCharCode(idleCode + power)
    }
  }
  for (const rate of rates) {
    const level = heatLevel(rate)
    if (level === 0) idle++
    else {
      endRun()
      text += String.fromCharCode(activeCode + level - 1)
    }
  }
  endRun()
  return text
}

/** Adds the rates encoded in `text` to `rates`. Slots past the end of `rates` are ignored. */
export function addHeat(text: string, rates: Float32Array): void {
  let slot = 0
  for (let i = 0; i < text.length && slot < rates.length; i++) {
    const code = text.charCodeAt(i)
    if (code >= idleCode) slot += 2 ** (code - idleCode)
    else rates[slot++]! += rateOfLevel(code - activeCode + 1)
  }
}
