/** `getservers --addr`, with the same output as Proglog's tool of that name. */
import { LogClient } from '../../../base/gen/log/v1/log.ts'
import { connectionOptions, outputOption, withNodes } from '../core/connection.ts'
import { printResult } from '../core/print.ts'
import type { Subcommand } from '../core/shell.ts'
import { integerOf } from '../streams/streams.ts'

export const getServersSubcommand: Subcommand = {
  path: ['getservers'],
  summary: 'List the nodes and their addresses, and mark the leader of a partition',
  group: 'streams',
  options: {
    addr: { kind: 'list', describe: 'Alias for --node' },
    stream: { kind: 'text', describe: 'The stream of the partition', fallback: 'default' },
    partition: { kind: 'text', describe: 'The partition whose leader is marked', fallback: '0' },
    ...outputOption,
    ...connectionOptions,
  },
  examples: [['getservers --addr 127.0.0.1:8081', 'marks the leader of partition 0 of the default stream']],
  run: (input, shell) => {
    const { addr, stream = '', partition = '0' } = input.options
    const target = addr === undefined ? input : { ...input, options: { ...input.options, node: addr } }
    return withNodes(target, shell, async nodes => {
      const request = { stream: String(stream), partition: integerOf(partition, '--partition', 0, 1023) }
      const { servers } = await nodes.call('read', LogClient, log => log.getServers, request)
      const json = servers.map(each => ({ id: each.id, rpc_addr: each.rpcAddr, is_leader: each.isLeader }))
      const lines = json.map(
        each => `\t- id:"${each.id}" rpc_addr:"${each.rpc_addr}"${each.is_leader ? ' is_leader:true' : ''}`,
      )
      printResult(input, shell, json, ['servers:', ...lines].join('\n'))
    })
  },
}
