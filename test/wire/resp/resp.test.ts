import assert from 'node:assert/strict'
import { connect, type Socket } from 'node:net'
import { after, before, beforeEach, describe, it } from 'node:test'
import { until } from '../grpc/harness.ts'
import { type HttpHarness, startHttp } from '../http/harness.ts'

describe('a Redis client on the node’s port', () => {
  let h: HttpHarness
  let socket: Socket
  let seen = ''
  before(async () => {
    h = await startHttp()
  })
  after(async () => {
    socket.destroy()
    await h.close()
  })
  beforeEach(() => {
    socket?.destroy()
    seen = ''
    socket = connect(h.port, '127.0.0.1').setEncoding('latin1')
    socket.on('data', data => {
      seen += data
    })
  })
  /** Sends `lines` and waits for all of `expected`. */
  const responses = async (lines: string, expected: string) => {
    seen = ''
    socket.write(`${lines}\r\n`)
    await until(`the answer to ${lines}`, () => seen.length >= expected.length)
    assert.equal(seen, expected)
  }

  it('gets replies in command order', async () => {
    await responses(
      'SET a 1\r\nGET a\r\nINCR a\r\nGET nope\r\nNOPE x',
      [
        ...['+OK', '$1\r\n1', ':2', '$-1'],
        "-ERR unknown command 'NOPE', with args beginning with: 'x' \r\n",
      ].join('\r\n'),
    )
  })

  it('speaks RESP3 after HELLO 3', async () => {
    await responses('HSET h f v\r\nHGETALL h', ':1\r\n*2\r\n$1\r\nf\r\n$1\r\nv\r\n')
    socket.write('HELLO 3\r\n')
    await until('HELLO', () => seen.includes('modules'))
    await responses('HGETALL h\r\nGET nope', '%1\r\n$1\r\nf\r\n$1\r\nv\r\n_\r\n')
  })

  it('can use the geo object commands', async () => {
    await responses(
      'geo.save fleet truck 33.5 -112.2\r\nGEO.GET fleet truck',
      '+OK\r\n$11\r\n33.5 -112.2\r\n',
    )
    await responses('GEO.NEAREST fleet 33.5 -112.2', '*2\r\n$5\r\ntruck\r\n$13\r\n33.5 -112.2 0\r\n')
  })

  it('gets Redis’s error texts', async () => {
    await responses(
      'HSET h f v\r\nGET h\r\nGET\r\nSELECT 16',
      [
        ':0',
        '-WRONGTYPE Operation against a key holding the wrong kind of value',
        "-ERR wrong number of arguments for 'get' command",
        '-ERR DB index is out of range\r\n',
      ].join('\r\n'),
    )
  })

  it('may enable the supported notifications, but not disable them', async () => {
    await responses(
      "CONFIG SET notify-keyspace-events Egx\r\nCONFIG GET notify*\r\nCONFIG SET notify-keyspace-events ''",
      [
        ...['+OK', '*2\r\n$22\r\nnotify-keyspace-events\r\n$3\r\nAKE'],
        "-ERR CONFIG SET failed (possibly related to argument 'notify-keyspace-events') - can't set here\r\n",
      ].join('\r\n'),
    )
  })

  it('may set Redis’s memory layout options and flush the empty function library', async () => {
    await responses(
      [
        'CONFIG SET hash-max-ziplist-entries 32 list-compress-depth 1',
        'CONFIG SET list-compress-depth 1 nope 2',
        'CONFIG SET list-compress-depth x',
        ...['FUNCTION FLUSH', 'FUNCTION LIST'],
      ].join('\r\n'),
      [
        '+OK',
        "-ERR Unknown option or number of arguments for CONFIG SET - 'nope'",
        "-ERR CONFIG SET failed (possibly related to argument 'list-compress-depth') - can't set here",
        ...['+OK', '*0\r\n'],
      ].join('\r\n'),
    )
  })

  it('can list subcommands and modules, and get a rank with its score', async () => {
    await responses(
      'MODULE HELP\r\nMODULE LIST',
      '*3\r\n+MODULE <subcommand> [<arg> ...]. Subcommands are:\r\n+LIST\r\n+HELP\r\n*0\r\n',
    )
    await responses('ZRANK none m WITHSCORE\r\nZRANK none m x', '*-1\r\n-ERR syntax error\r\n')
  })

  it('gets no replies after it turns them off', async () => {
    const lines = [
      'CLIENT REPLY SKIP',
      'GET a',
      'ECHO 1',
      'CLIENT REPLY OFF',
      'GET a',
      'NOPE',
      'CLIENT REPLY ON',
    ]
    await responses([...lines, 'ECHO 2'].join('\r\n'), '$1\r\n1\r\n+OK\r\n$1\r\n2\r\n')
    await responses('CLIENT REPLY SKIP\r\nCLIENT REPLY ON\r\nECHO 3', '+OK\r\n$1\r\n3\r\n')
  })

  it('applies nothing of a transaction that contains an error', async () => {
    await responses(
      'MULTI\r\nSET m 1\r\nGET\r\nEXEC\r\nGET m',
      [
        ...['+OK', '+QUEUED', "-ERR wrong number of arguments for 'get' command"],
        ...['-EXECABORT Transaction discarded because of previous errors.', '$-1\r\n'],
      ].join('\r\n'),
    )
  })

  it('kills the clients that match a filter, and none without a filter', async () => {
    const other = connect(h.port, '127.0.0.1')
    other.write('PING\r\n')
    let received = ''
    other.on('data', data => {
      received += data
    })
    await until('its answer', () => received !== '')
    await responses(
      ['CLIENT KILL', 'CLIENT KILL ID x', 'CLIENT KILL TYPE pubsub', 'CLIENT KILL USER nobody'].join('\r\n'),
      [
        "-ERR wrong number of arguments for 'client|kill' command",
        ...['-ERR client-id should be greater than 0', ':0', ':0\r\n'],
      ].join('\r\n'),
    )
    socket.write('INFO clients\r\n')
    await until('INFO', () => seen.includes('connected_clients:2\r\n'))
    await responses('CLIENT KILL TYPE normal', ':1\r\n')
    await until('its end', () => other.readableEnded)
    other.destroy()
  })

  it('finds commands by a pattern or a category', async () => {
    await responses('COMMAND LIST FILTERBY PATTERN HGETA*', '*1\r\n$7\r\nhgetall\r\n')
    await responses('COMMAND LIST FILTERBY ACLCAT nope\r\nCOMMAND LIST x', '*0\r\n-ERR syntax error\r\n')
  })

  it('may not save inside a transaction, as in Redis', async () => {
    const rejected = '-ERR Command not allowed inside a transaction'
    await responses('MULTI\r\nSAVE\r\nDISCARD', ['+OK', rejected, '+OK\r\n'].join('\r\n'))
  })

  it('gets an error and is disconnected after a protocol violation', async () => {
    socket.write('*1\r\nGET\r\n')
    await until('the end', () => socket.readableEnded)
    assert.equal(seen, "-ERR Protocol error: expected '$', got 'G'\r\n")
  })

  it('gets the replies to its commands before QUIT', async () => {
    socket.write('GET a\r\nQUIT\r\nGET a\r\n')
    await until('the end', () => socket.readableEnded)
    assert.equal(seen, '$1\r\n2\r\n+OK\r\n')
  })

  it('causes no unexpected errors', () => assert.deepEqual(h.unexpected, []))
})
