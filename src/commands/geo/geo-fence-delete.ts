import { write } from '../command.ts'
import { ofCatalogue, readFenceName } from './fence-request.ts'

export const geoFenceDelete = write({
  ...ofCatalogue,
  name: 'GEO.FENCE.DELETE',
  summary: 'Removes a fence; its events stay in their stream. Answers whether there was one',
  usage: 'namespace fence',
  check: ([namespace, name]) => void readFenceName(namespace!, name!),
})
