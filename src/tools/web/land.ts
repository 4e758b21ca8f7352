/**
 * The outline of all land as an SVG path, in degrees with north up. The data is Natural Earth 1:110m (public domain), as
 * packaged by Mike Bostock's world-atlas. d3-geo cuts the polygons that cross the antimeridian.
 */
import { geoEquirectangular, geoPath } from 'd3-geo'
import { feature } from 'topojson-client'
import atlas from 'world-atlas/land-110m.json' with { type: 'json' }

const topology = atlas as unknown as Parameters<typeof feature>[0]
const toDegrees = geoEquirectangular()
  .scale(180 / Math.PI)
  .translate([0, 0])

export const land = geoPath(toDegrees)(feature(topology, topology.objects.land!)) ?? ''
