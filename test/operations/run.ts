/**
 * Runs a plan against a cluster, and compares the cluster with the model after each step. The clusters use real
 * sockets and timers, so a seed decides the operations and their arguments, but not how they interleave with the clients.
 */

import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { maintenanceLimits } from '../../src/cluster/node/streams/maintenance.ts'
import { archived, checkNoGap, recordMoment } from './archive.ts'
import { Dice } from './dice.ts'
import { Fault } from './fault.ts'
import { settled } from './operations/cluster.ts'
import { operations, type Plan, shrink, stepsText } from './plan.ts'
import { World } from './world.ts'

export interface Run {
  /** Ends with the step that failed. */
  readonly plan: Plan
  readonly fault: Fault | null
  /** What the operator did, and after a fault the last warnings of the nodes. */
  readonly lines: readonly string[]
  /** How often each operation did something, and what became of the clients' writes. */
  readonly counts: Readonly<Record<string, number>>
}

/** The runs in progress. They share the process, so an uncaught error fails them all. */
export const worlds = new Set<World>()
/** Retention and compaction run this often instead of every ten seconds. */
const maintenanceMs = 250
const warningsShown = 20
const { retainMs } = maintenanceLimits

/** `onLine` receives the operator's actions and the nodes' logs as they happen. */
export async function runPlan(plan: Plan, onLine: (line: string) => void = () => {}): Promise<Run> {
  const directory = await mkdtemp(join(tmpdir(), 'roundhouse-operations-'))
  const lines: string[] = []
  const warnings: string[] = []
  const counts: Record<string, number> = {}
  const print = (line: string) => {
    lines.push(line)
    onLine(`${new Date().toISOString()} ${line}`)
  }
  const world = new World(
    plan.setup,
    directory,
    line => print(`    ${line}`),
    line => {
      if (/"level":"(warn|error)"/.test(line)) warnings.push(line.trimEnd())
      onLine(line.trimEnd())
    },
  )
  worlds.add(world)
  Object.assign(maintenanceLimits, { retainMs: maintenanceMs })
  let started = 0
  let fault: Fault | null = null
  try {
    print(`setup: ${JSON.stringify(plan.setup)}`)
    // Full disks leave a gap in an archive.
    world.site = await world.startSite(plan.shape, plan.shape.volumeBytes === undefined)
    if (world.site.archive !== undefined) await archived(world.site, 0)
    for (const { index, operation, seed, hasClients } of plan.steps) {
      started++
      print(`step ${index}: ${operation}${hasClients ? ', with clients' : ''}`)
      const [dice, lineCount] = [new Dice(seed), lines.length]
      world.dice = dice.fork()
      world.clients.mayCreateTopic = true
      if (hasClients) world.clients.start(world.dice)
      await operations[operation]!.run(world, dice)
      await world.clients.stop()
      await world.check()
      const moment = await recordMoment(world.site)
      if (moment !== null) world.moments.push(moment)
      if (lines.length > lineCount) counts[operation] = (counts[operation] ?? 0) + 1
    }
    await settled(world.site)
    if (world.site.members.length > 1) await world.run('verify')
    await world.check()
    await checkNoGap(world.site)
  } catch (error) {
    fault =
      error instanceof Fault
        ? error
        : new Fault('an unexpected error', (error as Error).stack ?? String(error))
  }
  // A fault that depends on timing may never show again.
  if (fault !== null) lines.push(...warnings.slice(-warningsShown))
  await world.stop()
  worlds.delete(world)
  // Other tests may follow in this process.
  if (worlds.size === 0) Object.assign(maintenanceLimits, { retainMs })
  // A child process of a killed node may still write.
  await rm(directory, { recursive: true, force: true, maxRetries: 5 })
  const { acknowledged, rejected, unknown } = world.clients.counts
  Object.assign(counts, {
    interruptions: world.interruptions,
    'roll-forwards': world.rollForwards,
    'acknowledged writes': acknowledged,
    'rejected writes': rejected,
    'unknown outcomes': unknown,
    'consumed records': world.clients.consumedCount,
  })
  return { plan: { ...plan, steps: plan.steps.slice(0, started) }, fault, lines, counts }
}

/** A fault that depends on timing may need several runs to show again. They overlap, since a run mostly waits. */
const triesPerPlan = 2

/** Returns the shortest run that breaks the same rule, of those that it finds within `budgetMs`. */
export async function shortestRun(failed: Run, budgetMs: number): Promise<Run> {
  const deadline = performance.now() + budgetMs
  let shortest = failed
  await shrink(failed.plan, async plan => {
    if (performance.now() > deadline) return false
    const runs = await Promise.all(Array.from({ length: triesPerPlan }, () => runPlan(plan)))
    const same = runs.find(run => run.fault?.rule === failed.fault?.rule)
    shortest = same ?? shortest
    return same !== undefined
  })
  return shortest
}

export function failureText({ plan, fault, lines }: Run): string {
  const command = `npm run operations -- --seed ${plan.seed} --steps ${stepsText(plan)}`
  return [
    `seed ${plan.seed}: ${fault?.message.trimEnd()}`,
    ...lines.map(line => `  ${line}`),
    `  to repeat it: ${command}`,
  ].join('\n')
}
