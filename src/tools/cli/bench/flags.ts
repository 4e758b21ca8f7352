/** Parses the benchmark's numeric and duration flags and collects their errors. */
import { parseDuration, parseInteger } from '../../../base/lib/units.ts'

const durationMsMax = 3_600_000

export class BenchFlags {
  readonly problems: string[] = []

  integer(
    name: string,
    text: string,
    min: number,
    max: number,
    parse: (text: string) => number | undefined = parseInteger,
  ): number {
    const value = parse(text)
    if (value !== undefined && value >= min && value <= max) return value
    this.problems.push(`--${name}: ${JSON.stringify(text)} is not a number from ${min} to ${max}`)
    return min
  }

  /** Returns milliseconds. */
  duration(name: string, text: string, min: number): number {
    const value = parseDuration(text)
    if (value !== undefined && value >= min && value <= durationMsMax) return value
    this.problems.push(`--${name}: ${JSON.stringify(text)} is not a duration up to 1h, such as 10s`)
    return min
  }
}
