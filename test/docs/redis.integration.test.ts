/** Runs the examples in docs/guides/redis.md against a dedicated node. */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { promisify } from 'node:util'
import { type Cluster, startCluster } from '../../src/testing.ts'
import { freePort } from '../support/cluster-node.ts'

const root = resolve(import.meta.dirname, '../..')
const page = readFileSync(join(root, 'docs/guides/redis.md'), 'utf8')
const run = promisify(execFile)

describe('the examples for Redis clients', () => {
  let cluster: Cluster
  let clusterPort = 0
  before(async () => {
    clusterPort = await freePort()
    cluster = await startCluster({ nodes: 1, settings: { redis_cluster_port: `${clusterPort}` } })
  })
  after(() => cluster.stop())

  const examples = (language: string) => {
    const here = page
      .replaceAll(/\b808[123]\b/g, cluster.addresses[0]!.split(':')[1]!)
      .replaceAll(/\b7001\b/g, `${clusterPort}`)
    return [...here.matchAll(new RegExp(`^\`\`\`${language}\\n([\\s\\S]*?)^\`\`\`$`, 'gm'))].map(
      ([, text]) => text!,
    )
  }
  const exists = (program: string, ...args: string[]) =>
    run(program, args).then(
      () => true,
      () => false,
    )

  it('print the documented output', async t => {
    if (!(await exists('redis-benchmark', '--version'))) return t.skip('redis-tools are not installed')
    for (const line of examples('sh').join('').trimEnd().split('\n')) {
      const [, command, expected] = /^(.*?)(?: +# → (.*))?$/.exec(line)!
      const { stdout } = await run('sh', ['-c', command!])
      if (expected !== undefined) assert.equal(stdout.trimEnd(), expected, command)
    }
  })

  it('run with ioredis', async () => {
    const [text] = examples('js')
    const { stdout } = await run(
      process.execPath,
      ['--input-type=module', '-e', `${text}\nconsole.log(name, visits)`],
      { cwd: root },
    )
    assert.equal(stdout, 'null 1\n')
  })

  it('run with ioredis through Sentinel', async () => {
    const { stdout } = await run(process.execPath, ['--input-type=module', '-e', examples('js')[1]!], {
      cwd: root,
    })
    assert.equal(stdout, 'OK\n')
  })

  it('run with redis-py', async t => {
    const python = '/usr/bin/python3'
    if (!(await exists(python, '-c', 'import redis'))) return t.skip('python3-redis is not installed')
    const { stdout } = await run(python, ['-c', examples('python')[0]!])
    assert.equal(stdout, "[('Grace', 15.0), ('Ada', 12.0)]\n")
    assert.equal((await run(python, ['-c', examples('python')[1]!])).stdout, 'True\n')
  })
})
