/**
 * Decides which earlier import a new process continues. To continue one is to delete the keys that it has copied and the source
 * lacks, so this needs proof or the operator's word. An address is no proof, since a tunnel can lead anywhere. Nor is a
 * replication ID, since a promoted replica shares it with a master that may still be in use.
 */
import { importError, type RoundhouseError } from '../../../base/errors.ts'
import type { Source } from '../source.ts'
import type { Ledger } from './ledger.ts'

type Identified = Pick<Source, 'name' | 'identify'>

const address = /^redis:\/\/[^/ ]+/
const selectionIn = (name: string) => name.replace(address, '')

/** The URL with which `--continue` names this import. */
export const urlOf = ({ source }: Ledger) => address.exec(source)?.[0] ?? source

/** Whether each server that the import last read has one of these IDs. The first ID in a line of the lineage is a server's own. */
async function hasRead(ledger: Ledger, ids: readonly string[]): Promise<boolean> {
  const servers = (await ledger.get('lineage'))?.split('\n')
  return servers?.every(line => ids.includes(line.split(',')[0]!)) ?? false
}

/** The imports of the same selection through other addresses. */
async function othersOf(own: Ledger): Promise<Ledger[]> {
  return (await own.others()).filter(({ source }) => selectionIn(source) === selectionIn(own.source))
}

/** `own` is the ledger under the source's name. If it is unused, another may be that of the same processes. */
export async function ledgerFor(source: Identified, own: Ledger): Promise<Ledger> {
  if (source.identify === undefined || (await own.state()) !== 'none') return own
  for (const other of await othersOf(own))
    if (await hasRead(other, (await source.identify()).processes)) return other
  return own
}

export async function isSameSource(source: Identified, ledger: Ledger): Promise<boolean> {
  // The name of a cluster has its ID.
  if (source.identify === undefined) return true
  const { processes, replicated } = await source.identify()
  return await hasRead(ledger, [...processes, ...replicated])
}

/** Completes a message with the imports that `--continue` could name. */
export async function unfinishedText(own: Ledger): Promise<string> {
  const urls: string[] = []
  for (const other of await othersOf(own))
    if ((await other.state()) === 'interrupted') urls.push(urlOf(other))
  const flags = urls.map(url => `--continue ${url}`).join(' or ')
  return urls.length === 0 ? '' : `; if this source has replaced that of an unfinished import, use ${flags}`
}

export function otherServerError({ name }: Identified, ledger: Ledger): RoundhouseError {
  const why =
    'an unfinished import through this address has read another server process. If this one has replaced it, as after a restart ' +
    `or a failover, use --continue ${urlOf(ledger)}. Otherwise finish that import first, or use --vanished keep to take it over and keep its keys`
  return importError(name, why)
}
