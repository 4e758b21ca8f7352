import assert from 'node:assert/strict'
import { it } from 'node:test'
import { hostsOf } from '../../../src/server/config/addresses.ts'
import { readSettings } from '../../../src/server/config/settings.ts'

const offline = ['127.0.0.1/8', '::1/128', 'fe80::7/64']
const v6 = [...offline, 'fd00::7/64']
const both = [...v6, '10.0.0.7/24']

function hostsOn(subnets: readonly string[], host?: string, advertiseAddr = ''): string {
  const given = new Map(host === undefined ? [] : [['host', { kind: 'flag', name: '--host' }] as const])
  return Object.values(hostsOf({ host: host ?? '0.0.0.0', advertiseAddr, given }, () => subnets)).join(' ')
}

it('the defaults use IPv6 only on a machine without IPv4', () => {
  assert.deepEqual(
    [offline, v6, both].map(subnets => hostsOn(subnets)),
    ['0.0.0.0 127.0.0.1', ':: fd00::7', '0.0.0.0 10.0.0.7'],
  )
})

it('a link-local IPv4 address is the default only on a machine without IPv6', () => {
  assert.deepEqual(
    [offline, v6].map(subnets => hostsOn(['169.254.172.7/22', ...subnets])),
    ['0.0.0.0 169.254.172.7', ':: fd00::7'],
  )
})

it('a trusted network in the IPv4-mapped form needs an IPv6 prefix length', () => {
  const read = (value: string) => readSettings({}, { NODE_ID: 'n1', TRUSTED_NETWORKS: value }).trustedNetworks
  assert.deepEqual(read('::ffff:10.0.0.0/104,::/0'), ['::ffff:10.0.0.0/104', '::/0'])
  assert.throws(() => read('::ffff:10.0.0.0/8'), /TRUSTED_NETWORKS/)
})

it('a node advertises an address that it listens on', () => {
  assert.deepEqual(
    [hostsOn(v6, '::'), hostsOn(both, '::'), hostsOn(v6, '0.0.0.0'), hostsOn(both, 'fd00::7')],
    [':: fd00::7', ':: 10.0.0.7', '0.0.0.0 127.0.0.1', 'fd00::7 fd00::7'],
  )
  const env = { NODE_ID: 'n1', ADVERTISE_ADDR: '[fd00::7]:8080' }
  assert.equal(readSettings({}, env).host, '::')
  for (const wrong of [{ HOST: '0.0.0.0' }, { HOST: 'fd00::7', ADVERTISE_ADDR: '10.0.0.7' }])
    assert.throws(() => readSettings({}, { ...env, ...wrong }), /different IP versions/)
})

it('a node that serves only localhost sends its clients there', () => {
  const read = (env: Record<string, string>) => readSettings({}, { NODE_ID: 'n1', PORT: '9000', ...env })
  assert.equal(read({}).advertiseClientAddr, '127.0.0.1:9000')
  for (const env of [
    { TRUSTED_NETWORKS: '10.0.0.0/8' },
    { USERS_FILE: 'users' },
    { HOST: '::1' },
    { ADVERTISE_ADDR: 'n1' },
  ])
    assert.equal(read(env).advertiseClientAddr, read(env).advertiseAddr)
})
