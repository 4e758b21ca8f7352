/** The section on etcd in docs/guides/migrating.md, with a real etcd. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { it } from 'node:test'
import { connect } from '../../src/client/entry.ts'
import { startCluster } from '../../src/testing.ts'
import { OwnProcess, ownPort, temporaryDirectory } from '../../src/tools/bench/own-process.ts'
import { eventually } from '../support/cluster-harness.ts'
import { programPath } from '../support/cluster-program.ts'
import { missing, run } from '../wire/kafka/programs.ts'

const skip =
  (await missing('etcd', '--version')) ||
  (await missing('etcdctl', 'version')) ||
  (await missing('jq', '--version'))
const guide = readFileSync(join(import.meta.dirname, '../../docs/guides/migrating.md'), 'utf8')
const recipe = /^## From etcd$.*?^```sh\n(.*?)^```$/ms.exec(guide)![1]!
const deadlineMs = 60_000

it('the guide copies a prefix of etcd, and its replacements work on the copy', { skip }, async t => {
  const [url, peerUrl] = [`http://127.0.0.1:${await ownPort()}`, `http://127.0.0.1:${await ownPort()}`]
  const flags = {
    'data-dir': temporaryDirectory(),
    'listen-client-urls': url,
    'advertise-client-urls': url,
    'listen-peer-urls': peerUrl,
    'initial-advertise-peer-urls': peerUrl,
    'initial-cluster': `default=${peerUrl}`,
  }
  const command = ['etcd', ...Object.entries(flags).map(([name, value]) => `--${name}=${value}`)]
  const etcd = new OwnProcess({ name: 'etcd', command, env: { PATH: process.env.PATH }, isSupervised: false })
  t.after(() => etcd.kill())
  const cluster = await startCluster({ nodes: 1, shardCount: 4 })
  const client = await connect(cluster.addresses[0]!)
  t.after(() => client.close().then(() => cluster.stop()))
  const prelude = `export ETCDCTL_ENDPOINTS=${url}; roundhouse() { "$NODE" "$MAIN" "$@" --node ${cluster.addresses[0]}; }`
  const shell = (script: string) =>
    run('env', [`NODE=${process.execPath}`, `MAIN=${programPath()}`, 'bash', '-ec', `${prelude}\n${script}`])
  await eventually('etcd', deadlineMs, () =>
    shell('etcdctl endpoint health').then(
      () => true,
      () => false,
    ),
  )

  assert.match(await shell(recipe), /^imported: 0 keys/)
  await shell(String.raw`
    etcdctl put /app/config '{"a": 1.50}'
    etcdctl put /app/empty ''
    printf '\xff\x00\n' | etcdctl put $'/app/\xfe'
    etcdctl put /other x
    etcdctl put /app/alive yes --lease "$(etcdctl lease grant 600 | cut -d' ' -f2)"`)
  assert.match(await shell(recipe), /^imported: 3 keys/)
  const names: Buffer[] = []
  for await (const name of client.buffers.scan({ match: '/app/*' })) names.push(name)
  const values = await client.buffers.mget(...(names.sort(Buffer.compare) as [Buffer]))
  assert.deepEqual(
    names.map((name, i) => [name, values[i]].map(each => each!.toString('latin1'))),
    [
      ['/app/config', '{"a": 1.50}'],
      ['/app/empty', ''],
      ['/app/\xfe', '\xff\0\n'],
    ],
  )

  const watcher = client.watch({ prefix: '/app/' })
  await watcher.ready()
  const { revision } = (await client.getrev('/app/config'))!
  assert.notEqual(await client.compareAndSet('/app/config', 'new', revision), null)
  assert.equal(await client.compareAndSet('/app/config', 'stale', revision), null)
  await client.set('/app/alive', 'yes', { px: 600_000 })
  assert.equal(await client.pexpire('/app/alive', 1), true)
  const changes = new Set<string>()
  for await (const { kind, key } of watcher) if (changes.add(`${kind} ${key}`).size === 3) break
  assert.deepEqual([...changes].sort(), ['expire /app/alive', 'set /app/alive', 'set /app/config'])
  const lock = await client.lock('/app/leader', { ttl: '1m' })
  assert.equal(await client.tryLock('/app/leader'), null)
  await lock.release()
  assert.ok((await client.lock('/app/leader')).token > lock.token)
})
