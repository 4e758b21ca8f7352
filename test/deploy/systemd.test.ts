import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { it } from 'node:test'
import { parseEnv } from 'node:util'
import { isUnspecified } from '../../src/server/config/forms.ts'
import { readSettings } from '../../src/server/config/settings.ts'

const unit = readFileSync('deploy/systemd/roundhouse@.service', 'utf8')
const valuesOf = (name: string) => new RegExp(`^${name}=(.*)$`, 'm').exec(unit)?.[1]?.split(' ') ?? []

/** The settings of an instance whose own file sets only the port. */
function settingsOf(instance: string, port: string, enabled = /^#(?=BACKUP_DIR=\/)/gm) {
  const ofUnit = valuesOf('Environment').join('\n').replaceAll('%i', instance).replaceAll('%H', 'db1.example')
  const shared = readFileSync('deploy/systemd/roundhouse.env', 'utf8').replace(enabled, '')
  return readSettings({}, { ...parseEnv(ofUnit), ...parseEnv(shared), PORT: port })
}

it('instances of the systemd unit share a zone, but no address or directory', () => {
  assert.deepEqual(
    [settingsOf('a1', '8081'), settingsOf('a2', '8082')].map(each => [
      each.nodeId,
      each.zone,
      each.advertiseAddr,
      each.dataDir,
    ]),
    [
      ['a1', 'db1.example', '10.0.0.1:8081', '/var/lib/roundhouse/a1'],
      ['a2', 'db1.example', '10.0.0.1:8082', '/var/lib/roundhouse/a2'],
    ],
  )
  // The later file takes precedence.
  assert.deepEqual(unit.match(/(?<=^EnvironmentFile=).*/gm), [
    '-/etc/roundhouse/roundhouse.env',
    '/etc/roundhouse/%i.env',
  ])
})

it('the systemd unit allows what its settings file needs', () => {
  const { host, backupDir } = settingsOf('a1', '8081')
  // A node that listens on all addresses lists the network interfaces.
  assert.ok(isUnspecified(host))
  assert.ok(valuesOf('RestrictAddressFamilies').includes('AF_NETLINK'))
  assert.ok(valuesOf('ReadWritePaths').includes(`-${backupDir}`))
})

it('the systemd unit trusts no network until its settings file says so', () => {
  assert.deepEqual(settingsOf('a1', '8081').trustedNetworks, [])
  assert.deepEqual(settingsOf('a1', '8081', /^#(?=TRUSTED_)/gm).trustedNetworks, ['10.0.0.0/24'])
})

it('the settings file of the systemd unit takes a bucket and a key', () => {
  assert.equal(settingsOf('a1', '8081', /^#(?=BACKUP_DIR|AWS_)/gm).backupDir, 's3://acme-backups/prod')
  assert.throws(() => settingsOf('a1', '8081', /^#(?=BACKUP_)/gm), /key file \/etc\/roundhouse\/backup.key/)
})
