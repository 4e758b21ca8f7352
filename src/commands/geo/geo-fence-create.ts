import { write } from '../command.ts'
import { ofCatalogue, readFenceRequest } from './fence-request.ts'

export const geoFenceCreate = write({
  ...ofCatalogue,
  name: 'GEO.FENCE.CREATE',
  summary: 'Appends events to a stream when things enter, leave or move within an area',
  usage:
    'namespace fence stream BOX latitude west latitude east | CIRCLE latitude longitude metres | POLYGON latitude longitude … [DETECT enter,exit,inside] [INITIAL] [SPREAD]',
  arity: { min: 7, max: Number.POSITIVE_INFINITY },
  check: args => void readFenceRequest(args),
})
