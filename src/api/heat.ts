/**
 * How busy each slot is, as a text: a character a slot on a logarithmic scale, and runs of idle slots as one or a few. A
 * cluster at rest is a single character, a busy one 16 KB. Nodes exchange it, and the page draws it.
 *
 *   # … Z    busy: each third character is twice as many operations a second
 *   ] … k    2^0 … 2^14 idle slots
 *
 * None of them has another form in JSON.
 */
const busyCode = 35
const idleCode = 93
const levelMax = 55
const stepsPerDoubling = 3
/** Operations a second of the first level; below half of it a slot is idle. */
const rateMin = 0.1

/** 0: idle; at most `levelMax` + 1. */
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
      text += String.fromCharCode(busyCode + level - 1)
    }
  }
  endRun()
  return text
}

/** Adds to `rates` what the text says; what is beyond their end is left out. */
export function addHeat(text: string, rates: Float32Array): void {
  let slot = 0
  for (let i = 0; i < text.length && slot < rates.length; i++) {
    const code = text.charCodeAt(i)
    if (code >= idleCode) slot += 2 ** (code - idleCode)
    else rates[slot++]! += rateOfLevel(code - busyCode + 1)
  }
}
