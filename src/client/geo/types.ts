/** The types that geo queries, watches and exports share. */

/** A position in degrees. */
export interface GeoPosition {
  readonly latitude: number
  readonly longitude: number
}

export interface GeoObject<Data> extends GeoPosition {
  readonly id: Data
}

/** An area includes its boundary. A box extends eastward from `west` to `east`, so 170 to -170 is 20° wide. */
export type GeoArea =
  | {
      readonly box: {
        readonly south: number
        readonly west: number
        readonly north: number
        readonly east: number
      }
    }
  | { readonly circle: GeoPosition & { readonly meters: number } }
  | { readonly polygon: readonly GeoPosition[] }

export type GeoFenceEvent = 'enter' | 'exit' | 'inside'
