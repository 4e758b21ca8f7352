import { syncBuiltinESMExports } from 'node:module'
import { simulateDisk } from './disk.ts'
import { simulateMachine } from './machine.ts'
import { simulateNetwork } from './network.ts'
import { simulateThreads } from './threads.ts'
import { simulateTime } from './world.ts'

/** Puts this process on the simulated clock, network and disk for good. Call it before the nodes' code is loaded. */
export function simulate(): void {
  simulateTime()
  simulateMachine()
  simulateNetwork()
  simulateDisk()
  simulateThreads()
  syncBuiltinESMExports()
}
