import {
  type Call,
  type CallResult,
  type CallTarget,
  type Peers,
  passOutcome,
} from '../../src/cluster/node/ports.ts'

/** A fake node or router that responds to each call with the outcome of `run`. */
export const targetOf = (run: (call: Call) => Promise<CallResult>): CallTarget => ({
  submit: (call, receiver) => passOutcome(run(call), receiver),
})

/** A fake transport that responds to each forwarded call with the outcome of `run`. */
export const peersOf = (
  run: (address: string, call: Call, graceMs: number) => Promise<CallResult>,
): Pick<Peers, 'submit'> => ({
  submit: (address, outgoing) => passOutcome(run(address, outgoing.call, outgoing.graceMs), outgoing),
})
