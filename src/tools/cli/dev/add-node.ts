import { RoundhouseError } from '../../../base/errors.ts'
import { outputOption } from '../core/connection.ts'
import { programName } from '../core/npx.ts'
import { isJson, printResult } from '../core/print.ts'
import { exitCodes, type Subcommand } from '../core/shell.ts'
import { sendRequest, socketPath } from './socket.ts'
import { dataOption } from './start.ts'

export const devAddNodeSubcommand: Subcommand = {
  path: ['dev', 'add-node'],
  summary: 'Add a node to the local cluster that npm start is running',
  group: 'node',
  options: { ...dataOption, ...outputOption },
  examples: [
    ['dev add-node', 'returns once the node has joined; follow the data moves with "rebalance --watch"'],
  ],
  async run(input, shell) {
    const dataDir = String(input.options.data ?? dataOption.data!.fallback)
    const response = await sendRequest(
      socketPath(dataDir),
      { kind: 'add-node' },
      text => {
        if (!isJson(input)) shell.stdout.write(`${text}\n`)
      },
      shell.signal,
    )
    if (response === null) {
      throw new RoundhouseError('UNREACHABLE', {
        address: `a cluster in ${dataDir}/`,
        why: '"npm start" is not running on that directory; start it, or select its directory with --data',
      })
    }
    if (response.kind !== 'added')
      throw new Error(response.kind === 'failed' ? response.why : `unexpected response: ${response.kind}`)
    const { node, address, reach } = response
    const text = `${node} joined at ${address}; follow the rebalancing with "${programName(shell.env)} rebalance --watch${reach}"`
    printResult(input, shell, { node_id: node, address }, text)
    return exitCodes.done
  },
}
