/** Turns a seed into a sequence of operations, and a failing sequence into a shorter one. */

import { Dice } from './dice.ts'
import { backupOperations } from './operations/backups.ts'
import { clusterOperations, replaceNodes } from './operations/cluster.ts'
import { dataOperations } from './operations/data.ts'
import { diskOperations, smallVolumes } from './operations/disks.ts'
import { setupOperations } from './operations/setups.ts'
import { streamOperations } from './operations/streams.ts'
import { type Setup, someSetup } from './setup.ts'
import { type Shape, someShape } from './site.ts'
import type { Operation } from './world.ts'

const usualOperations = {
  ...streamOperations,
  ...dataOperations,
  ...backupOperations,
  ...clusterOperations,
}
export const operations: Readonly<Record<string, Pick<Operation, 'run'>>> = {
  ...usualOperations,
  ...setupOperations,
  ...diskOperations,
  'replace-nodes': replaceNodes,
}

export interface Step {
  /** The position in the seed's whole sequence. */
  readonly index: number
  readonly operation: string
  /** Decides the operation's arguments, which therefore do not depend on the other steps. */
  readonly seed: number
  readonly hasClients: boolean
}

export interface Plan {
  readonly seed: number
  readonly shape: Shape
  readonly setup: Setup
  readonly steps: readonly Step[]
}

/** Gives the other operations something to work on. */
const opening = ['create', 'create', 'write', null, null, 'backup']
const stepCount = 16
/** In this step, every fourth seed replaces all its nodes. */
const replacingStep = 9
/** The share of the other steps that a setup replaces with operations of its own. */
const setupShare = 0.25

/** From this seed on, each one fills all disks and tries one remedy. That needs the right to mount file systems. */
export const firstDiskSeed = 4_000_000_000

function diskPlanOf(seed: number): Plan {
  const dice = new Dice(seed)
  const remedies = Object.keys(diskOperations)
  const names = ['create', 'write', remedies[(seed - firstDiskSeed) % remedies.length]!]
  return {
    seed,
    shape: smallVolumes,
    setup: {
      ...someSetup(dice),
      forbidden: [],
      hasAudit: false,
      hasProcesses: false,
      hasLittleMemory: false,
    },
    steps: names.map((operation, index) => ({
      index,
      operation,
      seed: dice.uint32(),
      hasClients: index > 1,
    })),
  }
}

export function planOf(seed: number): Plan {
  if (seed >= firstDiskSeed) return diskPlanOf(seed)
  const dice = new Dice(seed)
  // A seed omits some operations and favors others, so that rare combinations are common in some seeds (swarm testing).
  const weighted = Object.entries(usualOperations).map(([name, { weight }]) => ({
    name,
    weight: weight * dice.pick([0, 1, 1, 4]),
  }))
  const someOperation = () => {
    let rest = dice.next() * weighted.reduce((sum, each) => sum + each.weight, 0)
    for (const { name, weight } of weighted) {
      rest -= weight
      if (rest < 0) return name
    }
    return 'write'
  }
  const steps = Array.from({ length: stepCount }, (_, index) => ({
    index,
    operation: opening[index] ?? someOperation(),
    seed: dice.uint32(),
    hasClients: dice.chance(index < 2 ? 0.2 : 0.75),
  }))
  const shape = someShape(dice)
  const setup = someSetup(dice)
  const own = Object.keys(setupOperations).filter(name => setupOperations[name]!.isPossible(setup))
  const isReplaced = ({ index }: Step) => own.length > 0 && !opening[index] && dice.chance(setupShare)
  return {
    seed,
    // Only a cluster of three goes on while a node is paused.
    shape: setup.hasProcesses ? { ...shape, nodes: 3 } : shape,
    setup: { ...setup, hasBucket: seed % 5 === 4, hasKey: seed % 2 === 0 },
    steps: steps
      .map(step => (isReplaced(step) ? { ...step, operation: dice.pick(own) } : step))
      .map(step =>
        seed % 4 === 3 && step.index === replacingStep ? { ...step, operation: 'replace-nodes' } : step,
      ),
  }
}

/** `0,2q,7` stands for steps 0, 2 and 7, of which 2 is quiet: it runs without clients. */
export const stepsText = ({ steps }: Plan) =>
  steps.map(each => `${each.index}${each.hasClients ? '' : 'q'}`).join(',')

/** The inverse of `stepsText`. Returns null if the text is invalid. */
export function withSteps(plan: Plan, text: string): Plan | null {
  const steps = text.split(',').map(word => {
    const step = /^\d+q?$/.test(word) ? plan.steps[Number.parseInt(word, 10)] : undefined
    return step && { ...step, hasClients: !word.endsWith('q') }
  })
  return steps.every(each => each !== undefined) ? { ...plan, steps } : null
}

/** Returns a plan that still fails, and from which neither a step nor a step's clients can be removed. */
export async function shrink(failing: Plan, stillFails: (plan: Plan) => Promise<boolean>): Promise<Plan> {
  let plan = failing
  const adopt = async (steps: readonly Step[]) => {
    const isAdopted = steps.length > 0 && (await stillFails({ ...plan, steps }))
    if (isAdopted) plan = { ...plan, steps }
    return isAdopted
  }
  for (let size = Math.ceil(plan.steps.length / 2); size >= 1; ) {
    const before = plan
    // The last step is the one that fails.
    for (let end = plan.steps.length - 1; end > 0; end -= size)
      await adopt(plan.steps.filter((_, i) => i < end - size || i >= end))
    if (size > 1 || plan === before) size = Math.floor(size / 2)
  }
  for (const [i, step] of plan.steps.entries())
    if (step.hasClients) await adopt(plan.steps.with(i, { ...step, hasClients: false }))
  return plan
}
