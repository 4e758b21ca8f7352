/** Node colors, assigned in name order. They are the same in all views and distinguishable with most kinds of color blindness. */

export type Rgb = readonly [red: number, green: number, blue: number]

const light = [
  '#2f6fe4',
  '#d9730d',
  '#0b8f83',
  '#b03b9c',
  '#6a8a10',
  '#6a51c9',
  '#1789bf',
  '#94603a',
  '#cf3f68',
  '#5f6f84',
]
const dark = [
  '#5f97ff',
  '#ff9f45',
  '#2fd0bd',
  '#e27fd2',
  '#a6cc45',
  '#a795ff',
  '#5fcbf2',
  '#d6a67e',
  '#ff8aa8',
  '#a9b7c8',
]

export function nodeColor(index: number, isDark: boolean): string {
  const colors = isDark ? dark : light
  return colors[index % colors.length]!
}

export function rgbOf(color: string): Rgb {
  const value = Number.parseInt(color.slice(1), 16)
  return [value >> 16, (value >> 8) & 255, value & 255]
}

/** Interpolates from `from` (share 0) to `to` (share 1). */
export function mix(from: Rgb, to: Rgb, share: number): Rgb {
  const part = (i: 0 | 1 | 2) => Math.round(from[i] + (to[i] - from[i]) * share)
  return [part(0), part(1), part(2)]
}
