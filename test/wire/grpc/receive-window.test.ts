import { connect } from 'node:http2'
import { describe, it } from 'node:test'
import { grpcLimits } from '../../../src/wire/grpc/limits.ts'
import { startServer, until } from './harness.ts'

describe('a server', () => {
  it('accepts 512 KiB per call and per connection before the sender must wait', async () => {
    const harness = await startServer()
    const session = connect(`http://${harness.address}`)
    try {
      const { receiveWindowBytes } = grpcLimits
      await until('settings', () => session.remoteSettings?.initialWindowSize === receiveWindowBytes)
      // This is the connection window that the peer announced, regardless of what was sent since.
      await until('a window', () => session.state.remoteWindowSize === receiveWindowBytes)
    } finally {
      session.destroy()
      await harness.close()
    }
  })
})
