/** Names the formats that users pass by mistake to a command that reads text, so that its error can say what it found. */

/** The bytes that `foreignFormatOf` needs. */
export const formatHeadBytes = 262

const unpack = 'unpack it and pass the file inside'

/** The patterns match the first bytes as Latin-1. */
const formats: readonly (readonly [pattern: RegExp, description: string, advice?: string])[] = [
  [/^.{256}\0ustar/s, 'a tar archive', `${unpack}, or use restore if it is a backup of a cluster`],
  [/^PK\cC\cD/, 'a ZIP archive or a spreadsheet', `${unpack}, or save the sheet as text`],
  [/^7z\xbc\xaf/, 'a 7-Zip archive', unpack],
  [/^Rar!\cZ/, 'a RAR archive', unpack],
  [/^.\x8b\cH/s, 'compressed with gzip', 'decompress it'],
  [/^\(\xb5\/\xfd/, 'compressed with zstd', 'decompress it'],
  [/^\xfd7zXZ/, 'compressed with xz', 'decompress it'],
  [/^BZh\d1AY&SY/, 'compressed with bzip2', 'decompress it'],
  [/^\cD"M\cX/, 'compressed with LZ4', 'decompress it'],
  [/^\xd0\xcf\cQ\xe0/, 'an Office document'],
  [/^SQLite format 3\0/, 'a SQLite database or GeoPackage'],
  [/^PAR1\cU/, 'a Parquet file'],
  [/^Obj\cA/, 'an Avro file'],
  [/^\0\0'\n/, 'a shapefile'],
  [/^%PDF-/, 'a PDF document'],
  [/^(REDIS\d{4}|VALKEY\d{3})/, 'an RDB file'],
  [
    /^(#TS:\d+\r\n)?\*\d+\r\n\$\d+\r\n|^file \S+ seq \d+ type /,
    "a part of Redis's append-only file",
    'start Redis on its data directory and import redis://HOST:PORT',
  ],
  [/^(\xef\xbb\xbf)?\s*(<\?xml.*)?<gpx\b/s, 'a GPX file'],
  [/^(\xef\xbb\xbf)?\s*(<\?xml.*)?<kml\b/s, 'a KML file'],
  [/^(\xef\xbb\xbf)?\s*<(!doctype html|html\b)/i, 'an HTML page'],
  [/^(\xef\xbb\xbf)?\s*<\?xml/, 'an XML file'],
]

/** Returns an error text that follows "FILE: ", or null if the format is none of these. `readable` lists what the caller reads. */
export function foreignFormatOf(head: string, readable: string): string | null {
  const found = formats.find(([pattern]) => pattern.test(head))
  if (found === undefined) return null
  return `it is ${found[1]}, and only ${readable} can be read; ${found[2] ?? 'convert it to one of those'}`
}
