import { type Call, type CallResult, type CallTarget, passOutcome } from '../../src/cluster/node/ports.ts'

/** A fake node or router that responds to each call with the outcome of `run`. */
export const targetOf = (run: (call: Call) => Promise<CallResult>): CallTarget => ({
  submit: (call, receiver) => passOutcome(run(call), receiver),
})
