import { read } from '../command.ts'
import { checkNamespace } from './arguments.ts'
import { ofCatalogue } from './fence-request.ts'

export const geoFenceList = read({
  ...ofCatalogue,
  name: 'GEO.FENCE.LIST',
  summary: 'The fences of a namespace, each with its stream, area and events as JSON',
  usage: 'namespace',
  check: ([namespace]) => checkNamespace(namespace!),
})
