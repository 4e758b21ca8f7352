import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { it } from 'node:test'
import { parseEnv } from 'node:util'
import { readSettings } from '../../src/config.ts'

const unit = readFileSync('deploy/systemd/roundhouse@.service', 'utf8')
const valuesOf = (name: string) => new RegExp(`^${name}=(.*)$`, 'm').exec(unit)?.[1]?.split(' ') ?? []

it('the systemd unit allows what its settings file needs', () => {
  const text = readFileSync('deploy/systemd/roundhouse.env', 'utf8').replace('#BACKUP_DIR', 'BACKUP_DIR')
  const { host, backupDir } = readSettings({}, { ...parseEnv(text), NODE_ID: 'node1' })
  // A node that listens on all addresses lists the network interfaces.
  assert.equal(host, '0.0.0.0')
  assert.ok(valuesOf('RestrictAddressFamilies').includes('AF_NETLINK'))
  assert.ok(valuesOf('ReadWritePaths').includes(`-${backupDir}`))
})
