/**
 * `npm run bench -- page` measures every table of benchmarks.md and the README. Each table stands
 * between markers, with a line that says where it was measured, so a run of only some suites leaves the other labels true.
 */
import { readFileSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { withTable } from '../../../docs/tables.ts'
import type { Facts } from './facts.ts'
import { tableText } from './markdown.ts'
import type { Cell, Table } from './suite.ts'

/** The defaults of a run for the page. */
export const pageFlags: readonly string[] = [
  ...['--rounds', '3', '--duration', '2s', '--in-flight', '64,256', '--nodes', '3', '--kills', '5'],
  ...['--queue-parts', 'rate,rate-sharded', '--queue-duration', '3s'],
  ...['--large-keys', '2000000', '--large-records', '1GiB', '--large-rows', 'join,backup,restore'],
  ...['--doubling-cases', '1000000:8,10000000:8'],
  ...['--out', join(tmpdir(), 'roundhouse-figures')],
]

const page = 'docs/reference/benchmarks.md'

type Row = Readonly<Record<string, Cell>>

interface Section {
  readonly suite: string
  readonly page: string
  /** The position of the table in the suite's result, if it is not the first. */
  readonly position?: number
  /** By heading on the page: the heading in the suite's table. */
  readonly columns: Readonly<Record<string, string>>
  readonly keeps?: (row: Row) => boolean
  /** What the label adds to the machine and the release. */
  readonly detail?: (table: Table) => string
}

const etcdVersion = ({ caption }: Table) => `Compared with ${/etcd \S+$/.exec(caption)![0]}.`
const same = (...heads: string[]) => Object.fromEntries(heads.map(head => [head, head]))

export const sections: readonly Section[] = [
  {
    suite: 'etcd',
    page: 'README.md',
    detail: etcdVersion,
    columns: {
      Operation: 'call',
      'Sent to': 'to',
      'In flight': 'in flight',
      'Roundhouse ops/s': 'ours/s',
      'etcd ops/s': 'etcd/s',
      Ratio: 'ratio',
    },
  },
  {
    suite: 'redis',
    page: 'README.md',
    columns: same(
      'Operation',
      'Pipeline',
      'Main port',
      'Main port, unordered',
      'Cluster port',
      'Redis Cluster',
      'Ratio',
    ),
  },
  {
    suite: 'lists',
    page,
    detail: etcdVersion,
    columns: same('Keys', 'In flight', 'Pages/s', 'etcd pages/s', 'Ratio', 'CPU µs per page', 'etcd CPU µs'),
  },
  {
    suite: 'interruptions',
    page,
    detail: etcdVersion,
    columns: same('Event', 'Runs', 'Median ms', 'Worst ms', 'Failed', 'etcd median', 'etcd worst'),
    keeps: row => row.Nodes === 3,
  },
  {
    suite: 'kafka',
    page,
    columns: {
      Workload: 'workload',
      Client: 'client',
      'Records/s': 'records/s',
      'p50 ms': 'p50 ms',
      'p99 ms': 'p99',
    },
  },
  {
    suite: 'queues',
    page,
    columns: { Store: 'store', 'Jobs/s': 'jobs/s', 'Ratio to Redis': 'ratio to Redis' },
  },
  {
    suite: 'large',
    page,
    position: 2,
    columns: { Data: 'data', Join: 'join', Backup: 'backup', Restore: 'restore' },
  },
  {
    suite: 'doubling',
    page,
    columns: same(
      'Data',
      'Seconds',
      'Disk MiB',
      'Extra MiB',
      'Join ms',
      'Before ms',
      'Pause ms',
      'After ms',
      'Failed',
    ),
  },
]

/** Replaces the tables that come from this suite. Throws if the suite's table lacks a column. */
export function writeSections(root: string, facts: Facts, suite: string, tables: readonly Table[]): void {
  const { version } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')) as { version: string }
  const { cores, cpu, node, date, isClean } = facts
  const isAhead = readFileSync(join(root, 'CHANGELOG.md'), 'utf8').includes('\n## Unreleased\n')
  const release = isAhead ? `(unreleased, after ${version})` : version
  const label = `Measured on ${date} with Roundhouse ${release}${isClean ? '' : ' (modified)'} and Node.js ${node}, on ${cores} cores of ${cpu}.`
  for (const { page, position = 0, columns, keeps = () => true, detail } of sections.filter(
    each => each.suite === suite,
  )) {
    const table = tables[position]!
    // A run of only some rows leaves the other tables as they are.
    if (table.rows.length === 0) continue
    // If several columns have the same heading, the first counts.
    const rows = table.rows.map(
      (cells): Row => Object.fromEntries(table.head.map((head, i) => [head, cells[i]!] as const).reverse()),
    )
    const missing = Object.values(columns).filter(head => !table.head.includes(head))
    if (missing.length > 0) throw new Error(`the table of ${suite} has no column ${missing.join(', ')}`)
    const shown = rows.filter(keeps).map(row => Object.values(columns).map(head => nameOf(row[head]!)))
    const text = `${tableText({ caption: '', head: Object.keys(columns), rows: shown })}\n\n${label}${detail === undefined ? '' : `\n${detail(table)}`}`
    const path = join(root, page)
    writeFileSync(path, withTable(readFileSync(path, 'utf8'), `bench ${suite}`, text))
  }
}

const names: Readonly<Record<string, string>> = {
  set: 'SET',
  get: 'GET',
}

/** Spells out the suites' short names, and starts other names with a capital, except for those of products. */
function nameOf(cell: Cell): Cell {
  if (typeof cell !== 'string' || /^(gRPC|librdkafka)/.test(cell)) return cell
  return names[cell] ?? cell.charAt(0).toUpperCase() + cell.slice(1)
}
