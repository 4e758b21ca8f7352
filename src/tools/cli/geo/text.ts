/** Parses positions, distances and areas on the command line. */

import { utf8Of } from '../../../base/api/json/bytes.ts'
import type { GeoArea, GeoPosition } from '../../../client/geo/types.ts'
import { quoted } from '../core/print.ts'
import { type OptionSpec, UsageError } from '../core/shell.ts'

export const areaOptions: Readonly<Record<string, OptionSpec>> = {
  box: { kind: 'text', describe: 'A bounding box: LAT,WEST,LAT,EAST' },
  circle: { kind: 'text', describe: 'A center and radius: LAT,LON,DISTANCE, such as 33.46,-112.26,6km' },
  polygon: { kind: 'text', describe: 'Three or more corners: LAT,LON,LAT,LON,LAT,LON,…' },
}

const units: Readonly<Record<string, number>> = { '': 1, m: 1, km: 1000, mi: 1609.344, ft: 0.3048 }

/** Formats an ID for a line of output, with quotes only where they are needed. */
export function idText(id: Buffer): string {
  const text = utf8Of(id)
  return text === undefined || /[\p{Cc}\s]/u.test(text) ? quoted(id) : text
}

/** Converts `6km`, `500m`, `3mi`, `200ft` or `500` to meters. Throws UsageError. */
export function metersOf(text: string, where: string): number {
  const [, number, unit] = /^([0-9]+(?:\.[0-9]+)?)(m|km|mi|ft|)$/.exec(text) ?? []
  if (number === undefined)
    throw new UsageError([`${where}: ${JSON.stringify(text)} is not a distance such as 500m, 6km or 3mi`])
  return Number(number) * units[unit!]!
}

/** Throws UsageError. */
export function positionOf(latitude: string, longitude: string, where: string): GeoPosition {
  return { latitude: degreesOf(latitude, where), longitude: degreesOf(longitude, where) }
}

function degreesOf(text: string, where: string): number {
  if (/^[+-]?([0-9]+\.?[0-9]*|\.[0-9]+)(e[+-]?[0-9]+)?$/i.test(text)) return Number(text)
  throw new UsageError([`${where}: ${JSON.stringify(text)} is not a number of degrees`])
}

/** Parses exactly one of `--box`, `--circle` and `--polygon`. Throws UsageError. */
export function areaOf({ box, circle, polygon }: Readonly<Record<string, unknown>>): GeoArea {
  if ([box, circle, polygon].filter(each => each !== undefined).length !== 1)
    throw new UsageError(['expected exactly one of --box, --circle and --polygon'])
  const words = String(box ?? circle ?? polygon)
    .split(/[\s,]+/)
    .filter(word => word !== '')
  if (box !== undefined) {
    if (words.length !== 4) throw new UsageError(['--box: expected LAT,WEST,LAT,EAST'])
    const [one, other] = [
      positionOf(words[0]!, words[1]!, '--box'),
      positionOf(words[2]!, words[3]!, '--box'),
    ]
    const [south, north] = [one.latitude, other.latitude]
    return { box: { south, north, west: one.longitude, east: other.longitude } }
  }
  if (circle !== undefined) {
    if (words.length !== 3) throw new UsageError(['--circle: expected LAT,LON,DISTANCE'])
    return {
      circle: { ...positionOf(words[0]!, words[1]!, '--circle'), meters: metersOf(words[2]!, '--circle') },
    }
  }
  if (words.length < 6 || words.length % 2 !== 0)
    throw new UsageError(['--polygon: expected at least three corners: LAT,LON,LAT,LON,LAT,LON'])
  const corners: GeoPosition[] = []
  for (let at = 0; at < words.length; at += 2)
    corners.push(positionOf(words[at]!, words[at + 1]!, '--polygon'))
  return { polygon: corners }
}
