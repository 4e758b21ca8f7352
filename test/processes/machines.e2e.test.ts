/** Real nodes on two machines, which are network namespaces that are connected only to each other. */
import assert from 'node:assert/strict'
import { type ChildProcess, execFile, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { it } from 'node:test'
import { promisify } from 'node:util'
import { programPath } from '../support/cluster-program.ts'
import { until } from '../wire/grpc/harness.ts'

const skip =
  spawnSync('unshare', ['-rn', 'ip', 'link', 'add', 'type', 'veth']).status !== 0 &&
  'needs network namespaces'
const env = { PATH: process.env.PATH }
const remedies = /NOAUTH.*--users-file.*--trusted-networks/

it('without trusted networks, members replicate, and other machines can neither read nor join', {
  skip,
}, async t => {
  const directory = mkdtempSync(join(tmpdir(), 'roundhouse-machines-'))
  const children: ChildProcess[] = []
  const kill = async (child: ChildProcess) => void (child.kill('SIGKILL') && (await once(child, 'exit')))
  t.after(async () => {
    await Promise.all(children.map(kill))
    rmSync(directory, { recursive: true })
  })
  const start = ([program, ...args]: readonly string[]) => {
    const child = spawn(program!, args, { env, cwd: directory })
    children.push(child)
    return child
  }
  const run = ([program, ...args]: readonly string[]) =>
    promisify(execFile)(program!, args, { env, cwd: directory }).then(({ stdout }) => stdout)
  /** Returns the words that run a command on the new machine. */
  const newMachine = async (...unshare: string[]) => {
    const child = start([...unshare, 'sh', '-c', 'ip link set lo up && echo && exec cat'])
    await once(child.stdout, 'data')
    return ['nsenter', '-t', String(child.pid), '-U', '-n', '--preserve-credentials']
  }
  const a = await newMachine('unshare', '-rn')
  const b = await newMachine(...a, 'unshare', '-n')
  await run([...a, 'ip', 'link', 'add', 'eth0', 'type', 'veth', 'peer', 'name', 'eth0', 'netns', b[2]!])
  for (const [i, machine] of [a, b].entries())
    await run([...machine, 'sh', '-c', `ip addr add 10.77.0.${i + 1}/24 dev eth0 && ip link set eth0 up`])

  const cli = (machine: readonly string[], words: string) => [
    ...machine,
    process.execPath,
    programPath(),
    ...words.split(' '),
  ]
  const seed = '--seed 10.77.0.1:8080'
  const startBoth = (flags: string) => [
    start(
      cli(a, `serve --node-id a --host :: --advertise-addr 10.77.0.1 --bootstrap --shard-count 1${flags}`),
    ),
    start(cli(b, `serve --node-id b --advertise-addr 10.77.0.2 ${seed}${flags}`)),
  ]
  const first = startBoth(' --trusted-networks 10.77.0.0/24')
  await run(cli(b, 'health --wait --nodes 2 --node 10.77.0.1:8080'))
  await run(cli(b, 'rebalance --watch --nodes 2 --node 10.77.0.2:8080'))
  await Promise.all(first.map(kill))

  for (const node of startBoth('')) node.stderr.resume()
  const succeeds = (words: readonly string[]) => run(words).then(Boolean, () => false)
  await until('a write through b succeeds', () => succeeds(cli(b, 'set k v --node 127.0.0.1:8080')), 90_000)
  assert.equal(await run(cli(a, 'get k --node 127.0.0.1:8080')), 'v\n')
  // The port forwarder of a rootless container connects from the machine's own address.
  for (const machine of [a, b])
    await assert.rejects(run(cli(machine, 'get k --node 10.77.0.1:8080')), remedies)
  await assert.rejects(
    run(cli(b, `serve --node-id c --port 8081 --advertise-addr 10.77.0.2 ${seed}`)),
    remedies,
  )
})
