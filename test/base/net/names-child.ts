/** Prints what a node finds for the names of this machine, and what a socket finds for a distant host. */
import { addressesOf, lookupHost } from '../../../src/base/net/names.ts'

const localhost = (await addressesOf('localhost')).sort()
const own = await addressesOf('own.test')
lookupHost('distant.test', { all: true }, (_, distant) => {
  process.stdout.write(JSON.stringify({ localhost, own, distant }))
})
