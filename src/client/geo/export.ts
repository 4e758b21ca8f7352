/** Writes geo objects in the file formats that file.ts reads. */
import { jsonOf } from '../../base/api/json/bytes.ts'
import { textOfId } from './id-text.ts'
import type { GeoObject } from './types.ts'

export const geoFormats = ['csv', 'geojson', 'jsonl'] as const
export type GeoFormat = (typeof geoFormats)[number]

export async function* exportObjects(
  objects: AsyncIterable<GeoObject<Buffer>>,
  format: GeoFormat,
): AsyncGenerator<string, void, void> {
  if (format === 'csv') yield 'id,latitude,longitude\n'
  if (format === 'geojson') yield '{"type":"FeatureCollection","features":['
  let comma = ''
  for await (const { id, latitude, longitude } of objects) {
    if (format === 'csv') yield `${csvCell(textOfId(id, format))},${latitude},${longitude}\n`
    else if (format === 'jsonl') yield `${JSON.stringify({ id: jsonOf(id), latitude, longitude })}\n`
    else {
      const geometry = { type: 'Point', coordinates: [longitude, latitude] }
      const name = textOfId(id, format)
      yield `${comma}\n${JSON.stringify({ type: 'Feature', id: name, geometry, properties: {} })}`
    }
    comma = ','
  }
  if (format === 'geojson') yield '\n]}\n'
}

/** Whether a spreadsheet would run the text as a formula. The export adds an apostrophe, and the import removes it. */
export const isFormula = (text: string) => /^'*[=+\-@\t\r]/.test(text) && !/^'*[+-][\d.]*$/.test(text)

function csvCell(id: string): string {
  const text = isFormula(id) ? `'${id}` : id
  return /[",;\t\r\n|]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text
}
