import assert from 'node:assert/strict'
import { it } from 'node:test'
import { addressFaults, runAddresses } from './addresses.ts'

const names = Object.keys(addressFaults)

for (let seed = 0; seed < Number(process.env.SIM_SEEDS ?? names.length); seed++)
  it(`the cluster copes if ${names[seed % names.length]} (seed ${seed})`, async () => {
    assert.equal(await runAddresses(seed), null)
  })
