/** Acquires a lock and prints its token. On the first input it reports what it believes, and what the cluster lets it do. */
import { once } from 'node:events'
import { connect } from '../../../src/client/entry.ts'

const [addresses, name] = process.argv.slice(2) as [string, string]
const client = await connect({ addresses, timeout: 30_000 })
const lock = await client.lock(name, { ttl: 2_000 })
console.log(lock.token)
await once(process.stdin, 'data')
const { isHeld } = lock
const write = await client.atomic([lock.guard, ['SET', `${name}owner`, 'paused']]).then(
  () => 'applied',
  error => error.code,
)
console.log(JSON.stringify({ isHeld, reason: lock.signal.reason?.code, write }))
await client.close()
process.stdin.destroy()
