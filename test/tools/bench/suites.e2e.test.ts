import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { describe, it } from 'node:test'
import { programArguments } from '../../support/program.ts'
import { shortage, sparedBytes } from './suites/disk-space.ts'
import type { Facts } from './suites/facts.ts'
import { factsNow } from './suites/facts.ts'
import { cellText, kneeOf, kneeText, sectionOf, tableText } from './suites/markdown.ts'
import { memoryIn } from './suites/memory.ts'
import { type Chart, svgOf } from './suites/plot.ts'
import { type Context, eachOf, progressReporter, sizeText } from './suites/suite.ts'

describe('a plot', () => {
  const lines: Chart = {
    title: 'A < B & "C"',
    x: { label: 'shards', isLog: true },
    y: { label: 'ops/s' },
    series: [
      {
        name: 'SET',
        points: [
          { x: 100, y: 50 },
          { x: 1, y: 100 },
          { x: 10, y: 0 },
        ],
      },
      { name: 'GET', points: [{ x: 10, y: 75 }] },
    ],
  }

  it('is well-formed, escapes text, and has a light and a dark theme', () => {
    const svg = svgOf(lines)
    assert.match(svg, /A &#60; B &#38; &#34;C&#34;/)
    assert.match(svg, /@media \(prefers-color-scheme:dark\)/)
    const open = [...svg.matchAll(/<([a-z]+)(?:\s[^>]*[^/])?>/g)].map(each => each[1])
    const closed = [...svg.matchAll(/<\/([a-z]+)>/g)].map(each => each[1])
    assert.deepEqual(open.sort(), closed.sort())
    for (const label of ['SET', 'GET', 'shards', 'ops/s', '100']) assert.ok(svg.includes(`>${label}<`), label)
  })
})

describe('the Markdown section', () => {
  const facts: Facts = {
    date: '21 November 2026',
    cpu: 'AMD EPYC',
    cores: 2,
    memoryGib: 8,
    kernel: 'Linux 6.18',
    node: '20.20.2',
    commit: 'abc1234',
    isClean: true,
    load: 0.33,
    command: 'npm run bench -- etcd',
  }

  it('shows the date, machine, commit, tables, plots and missing measurements', () => {
    const chart = { title: 'Calls', x: { label: '' }, y: { label: '' }, series: [] }
    const table = { caption: 'Medians', head: ['call', 'ops/s'], rows: [['set', 16_712.4]] }
    const section = sectionOf(
      facts,
      [
        {
          name: 'etcd',
          summary: 'Beside etcd',
          seconds: 12.4,
          error: null,
          result: { tables: [table], charts: [{ name: 'etcd', chart }], notes: ['A note.'], data: null },
        },
        { name: 'idle', summary: 'Nothing to do', seconds: 1, result: null, error: 'no etcd' },
      ],
      'plots',
    )
    for (const each of [
      '## Figures of 21 November 2026\n',
      'Commit abc1234. Linux 6.18, 2 cores of AMD EPYC, 8 GiB, Node.js 20.20.2; load average 0.33',
      '| call | ops/s |\n|---|--:|\n| set | 16,712 |',
      '![Calls](plots/etcd.svg)',
      'A note.',
      '### Nothing to do (`idle`)\n\nNot measured: no etcd',
    ])
      assert.ok(section.includes(each), `${each}\n---\n${section}`)
    assert.ok(sectionOf({ ...facts, isClean: false }, [], '.').includes('abc1234 with changes.'))
  })

  it('prints three significant digits and keeps tables intact', () => {
    assert.deepEqual([0, 1_234.5, 99.95, 12.34, 0.126, null, 'a|b'].map(cellText), [
      ...['0', '1,235', '100.0', '12.3', '0.13', '–', 'a\\|b'],
    ])
    assert.equal(
      tableText({
        caption: '',
        head: ['a', 'b'],
        rows: [
          [1, 'x'],
          [null, 'y'],
        ],
      }).split('\n')[1],
      '|--:|---|',
    )
  })

  it('finds where a curve bends most', () => {
    const points = [
      { x: 64, y: 900 },
      { x: 1, y: 1_000 },
      { x: 1_024, y: 300 },
    ]
    const knee = kneeOf(points)!
    assert.deepEqual([knee.from.x, knee.to.x], [64, 1_024])
    assert.equal(
      kneeText('SET/s', points, String),
      'SET/s: the largest step is from 64 to 1024, 900 to 300 (× 0.33).',
    )
    assert.equal(kneeOf([{ x: 1, y: 1 }]), null)
  })

  it('describes the machine that it runs on', () => {
    const now = factsNow(resolve(import.meta.dirname, '../../..'), ['idle'])
    assert.match(now.date, /^\d{1,2} [A-Z][a-z]+ \d{4}$/)
    assert.ok(now.cores > 0 && now.commit.length > 0)
    assert.equal(now.command, 'npm run bench -- idle')
  })

  it('separates the private memory of a process from file-backed pages', () => {
    const status = 'VmHWM:\t  204800 kB\nVmRSS:\t  153600 kB\nRssAnon:\t  102400 kB\nRssFile:\t   51200 kB\n'
    assert.deepEqual(memoryIn(status), { privateMib: 100, filesMib: 50, mostMib: 200 })
    assert.equal(memoryIn('State: Z'), null)
  })

  it('prints human-readable sizes', () => {
    assert.deepEqual([16, 1_024, 65_536, 2 ** 20, 3.5 * 2 ** 30].map(sizeText), [
      ...['16 B', '1 KiB', '64 KiB', '1 MiB', '3.5 GiB'],
    ])
  })
})

describe('a long run', () => {
  const contextOf = (signal: AbortSignal) =>
    ({ signal, print: () => {} }) satisfies Partial<Context> as unknown as Context

  it('keeps its successful measurements and lists the failed ones', async () => {
    const done: number[] = []
    const work = async (size: number) => {
      if (size === 2) throw new Error('node1 has ended:\nno room')
      done.push(size)
    }
    const context = contextOf(new AbortController().signal)
    assert.deepEqual(await eachOf(context, [1, 2, 3], String, work), ['2: node1 has ended: | no room'])
    assert.deepEqual(done, [1, 3])
    await assert.rejects(eachOf(context, [2], String, work), /no room/)
  })

  it('starts nothing new after an abort', async () => {
    const controller = new AbortController()
    const created = await eachOf(contextOf(controller.signal), [1, 2, 3], String, async () =>
      controller.abort(new Error('stopped')),
    )
    assert.deepEqual(created, ['2: stopped', '3: stopped'])
  })

  it('is rejected with advice if the disk is too small', () => {
    const gib = 2 ** 30
    assert.equal(shortage(3 * gib, 3 * gib + sparedBytes), null)
    assert.match(shortage(3 * gib, 2.5 * gib + sparedBytes)!, /need 3\.0 GiB .* 2\.5 GiB .*TMPDIR/)
  })

  it('reports a new phase immediately and throttles progress updates', () => {
    const output: string[] = []
    const report = progressReporter(line => output.push(line))
    report('fill of keys', 0.1, 5)
    report('fill of keys', 0.2, 5)
    report('get', 0, 5)
    assert.deepEqual(output, ['fill of keys', 'get'])
  })
})

describe('npm run bench', () => {
  const root = resolve(import.meta.dirname, '../../..')
  const main = join(root, 'test/tools/bench/suites/main.ts')
  const bench = (...args: string[]) =>
    spawnSync(process.execPath, [...programArguments(main), ...args], { cwd: root, encoding: 'utf8' })

  it('lists its suites and reports unknown arguments', () => {
    const help = bench('--help')
    assert.equal(help.status, 0)
    for (const name of ['etcd', 'growth', 'idle', 'large', 'all'])
      assert.ok(help.stdout.includes(`  ${name} `))
    const wrong = bench('speed', '--nodes', 'many')
    assert.equal(wrong.status, 2)
    assert.match(wrong.stderr, /--nodes: "many" is not understood\nno suite is called speed/)
  })

  it('rejects sizes that do not fit on disk before it starts anything', () => {
    const none = bench('idle', 'large', '--large-records', '1000000GiB')
    assert.equal(none.status, 2, none.stderr)
    assert.match(none.stderr, /^large: it may need [\d.]+ GiB of disk in .*$/m)
    assert.ok(!none.stderr.includes('idle:'))
  })

  it('starts and measures a cluster, and writes results, a Markdown section and plots', {
    timeout: 120_000,
  }, () => {
    const out = mkdtempSync(join(tmpdir(), 'roundhouse-figures-'))
    try {
      const small = ['--duration', '2s', '--warm-up', '500ms', '--nodes', '1', '--out', out]
      const run = bench('nodes', ...small)
      assert.equal(run.status, 0, run.stderr)
      const { suites, facts } = JSON.parse(readFileSync(join(out, 'figures.json'), 'utf8'))
      assert.ok(facts.cores > 0)
      const [set, get] = suites[0].result.data[0].results
      for (const each of [set, get]) {
        assert.deepEqual(each.failures, [])
        assert.ok(each.operationsPerSecond > 0)
      }
      assert.equal(readFileSync(join(out, 'figures.md'), 'utf8'), run.stdout)
      assert.deepEqual(
        readdirSync(out).filter(name => name.endsWith('.svg')),
        ['nodes-cpu.svg', 'nodes.svg'],
      )
      assert.match(run.stderr, /1\/1 nodes: set, unary, 64 in flight/)
      assert.ok(existsSync(join(out, 'figures.md')))
    } finally {
      rmSync(out, { recursive: true, force: true })
    }
  })
})
