/** How a seed's clusters are run and configured, and who else works with them. */

import { randomBytes, scryptSync } from 'node:crypto'
import { mkdirSync, renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Restriction } from '../../src/wire/auth/rules/rights.ts'
import { userLine } from '../../src/wire/auth/rules/users.ts'
import type { Dice } from './dice.ts'

export interface Setup {
  /** Users, rules and a peer secret. */
  readonly hasUsers: boolean
  /** Only with users. */
  readonly hasAudit: boolean
  readonly forbidden: readonly Restriction[]
  /** Each node is a process, so that it can be paused and killed. */
  readonly hasProcesses: boolean
  /** Only with processes, because a node measures the memory of its whole process. */
  readonly hasLittleMemory: boolean
  readonly hasSecondOperator: boolean
  readonly hasConsumer: boolean
  /** Backups and archives go to a bucket that keeps failing, instead of to a directory. */
  readonly hasBucket?: boolean
  readonly hasKey?: boolean
}

export function someSetup(dice: Dice): Setup {
  const [hasProcesses, hasUsers] = [dice.chance(0.2), dice.chance(0.35)]
  return {
    hasUsers,
    hasAudit: dice.chance(0.6) && hasUsers,
    forbidden: (['flush', 'delete-stream', 'truncate-stream'] as const).filter(() => dice.chance(0.15)),
    hasProcesses,
    hasLittleMemory: dice.chance(0.6) && hasProcesses,
    hasSecondOperator: dice.chance(0.35),
    hasConsumer: dice.chance(0.35),
  }
}

export const auditStream = 'audit-log'
/** Matches the error for an operation that `--forbid` names. */
export const forbiddenError = /--forbid/

const users = ['operator', 'app', 'guest'] as const
export type User = (typeof users)[number]
export const passwordOf = (user: User) => `password of ${user}`

const policy = `p, operator, cluster, admin
p, operator, stream:*, admin
g, operator, writers
g, app, writers
p, app, stream:orders, admin
forbid, app, flush
p, writers, key@*:*, read
p, writers, key@*:*, write
p, writers, channel:*, read
p, writers, channel:*, write
p, writers, geo:*, read
p, writers, geo:*, write
p, writers, stream:*, produce
p, writers, stream:*, consume
`

/** Replaces the policy file, as an editor does. */
export function writePolicy(directory: string, mayGuestRead: boolean): void {
  const path = join(directory, 'policy.csv')
  writeFileSync(`${path}.new`, policy + (mayGuestRead ? 'p, guest, key:*, read\n' : ''))
  renameSync(`${path}.new`, path)
}

/** Returns the nodes' settings, and writes the files that they name. */
export function settingsOf(setup: Setup, directory: string): Record<string, string> {
  return {
    ...(setup.hasUsers && writeAccessFiles(directory)),
    ...(setup.hasAudit && { audit_stream: auditStream }),
    ...(setup.forbidden.length > 0 && { forbid: setup.forbidden.join() }),
    ...(setup.hasLittleMemory && { memory: '256MiB' }),
  }
}

function writeAccessFiles(directory: string) {
  const settings = {
    users_file: join(directory, 'users'),
    acl_policy_file: join(directory, 'policy.csv'),
    peer_secret_file: join(directory, 'peer-secret'),
  }
  mkdirSync(directory)
  writeFileSync(settings.users_file, users.map(user => `${lineOf(user)}\n`).join(''), { mode: 0o600 })
  writeFileSync(settings.peer_secret_file, randomBytes(32).toString('base64'), { mode: 0o600 })
  writePolicy(directory, false)
  return settings
}

/** The hash is cheaper than that of `user add`, because each node computes it for each user. */
function lineOf(user: User): string {
  const [salt, costLog2] = [randomBytes(16), 14]
  const hash = scryptSync(passwordOf(user), salt, 32, { N: 2 ** costLog2 }).toString('base64url')
  return userLine(user, { costLog2, blockSize: 8, parallelism: 1, salt: salt.toString('base64url'), hash })
}
