/** IDs in CSV and GeoJSON, which have only text. An ID that the text would change is written as `base64:…`. */
import { bytesOfBase64, utf8Of } from '../../base/api/json/bytes.ts'

const mark = 'base64:'

/** The inverse of `textOfId`. */
export function idOfText(text: string): string | Buffer {
  return (text.startsWith(mark) && text !== mark ? bytesOfBase64(text.slice(mark.length)) : null) ?? text
}

/** A CSV file cannot keep a CR, because it is read with any line endings. */
export function textOfId(id: Buffer, format: 'csv' | 'geojson'): string {
  const text = utf8Of(id)
  const isKept = text !== undefined && idOfText(text) === text && !(format === 'csv' && /[\r\0]/.test(text))
  return isKept ? text : mark + id.toString('base64')
}
