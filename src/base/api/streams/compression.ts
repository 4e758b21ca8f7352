/**
 * How a stream stores its records. The names are those of Kafka's `compression.type`. With `producer`, the default, a
 * batch that a Kafka producer has compressed stays compressed. With a codec, nodes also compress all other records.
 */
export const compressions = ['producer', 'uncompressed', 'gzip', 'snappy'] as const

export type Compression = (typeof compressions)[number]

export const isCompression = (name: unknown): name is Compression =>
  compressions.includes(name as Compression)

/** The field of a stream's description. It is absent for the default, and for a name from a later release. */
export function compressionField(name: string | undefined): { readonly compression?: Compression } {
  return isCompression(name) && name !== 'producer' ? { compression: name } : {}
}
