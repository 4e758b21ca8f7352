/** The file `former-peer` in the data directory has the address of a node whose cluster this one belonged to with other files. */
import { existsSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { replaceFile } from '../base/lib/replace-file.ts'
import type { FormerPeer } from '../cluster/node/control/ports.ts'

export const formerPeerName = 'former-peer'

export function formerPeerFile(directory: string): FormerPeer {
  const path = join(directory, formerPeerName)
  return {
    load: () => (existsSync(path) ? readFileSync(path, 'utf8').trim() : null),
    keep: address => (address === null ? rmSync(path, { force: true }) : replaceFile(path, `${address}\n`)),
  }
}
