/** A register with read, write and compare-and-set, as in Jepsen's etcd and Consul tests. */
import { compareAndSet, read, write } from '../../src/tools/bench/linearizability/kv-model.ts'
import type { Model } from '../../src/tools/bench/linearizability/model.ts'
import type { Value } from '../../src/tools/bench/linearizability/operation.ts'

export function registerModel(initial: Value): Model {
  return {
    name: 'register',
    initial,
    functions: new Map([
      ['read', read('read → VALUE or nil')],
      ['write', write('write VALUE')],
      ['cas', compareAndSet],
    ]),
  }
}
