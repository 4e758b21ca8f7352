import assert from 'node:assert/strict'
import { execFileSync, spawnSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { it } from 'node:test'
import { temporaryDirectory } from '../../support/cluster-node.ts'
import { programArguments } from '../../support/program.ts'

const skip =
  spawnSync('unshare', ['-rnm', 'ip', 'link', 'add', 'type', 'veth']).status !== 0 &&
  'needs network namespaces'

const hosts = `127.0.0.1 localhost
::1 localhost
127.0.1.1 own.test
127.0.1.1 own.test
198.51.100.2 distant.test
2001:db8::2 distant.test
`

for (const [family, own, address] of [
  [4, '198.51.100.1/24', '198.51.100.2'],
  [6, '2001:db8::1/64', '2001:db8::2'],
] as const)
  it(`a machine with only IPv${family} finds each loopback address once, and only usable distant ones`, {
    skip,
  }, () => {
    const file = join(temporaryDirectory(), 'hosts')
    writeFileSync(file, hosts)
    const script = `ip link set lo up && ip link add eth0 type veth && ip address add ${own} dev eth0 &&
      mount --bind "$0" /etc/hosts && exec "$@"`
    const program = [process.execPath, ...programArguments(join(import.meta.dirname, 'names-child.ts'))]
    const output = execFileSync('unshare', ['-rnm', 'sh', '-c', script, file, ...program], {
      timeout: 60_000,
    })
    assert.deepEqual(JSON.parse(String(output)), {
      localhost: ['127.0.0.1', '::1'],
      own: ['127.0.1.1'],
      distant: [{ address, family }],
    })
  })
