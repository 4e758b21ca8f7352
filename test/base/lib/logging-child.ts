/**
 * A child process for logger.integration.test.ts. It logs far more than a pipe holds, reports that it is done, and
 * exits on request.
 */
import { createLogger } from '../../../src/base/lib/logger.ts'

const logger = createLogger({ level: 'info', pretty: process.argv[2] === 'pretty' })
for (let i = 0; i < 20_000; i++) logger.info('event', { i, fill: '.'.repeat(100) })
process.stdout.write('through\n')
process.stdin.on('end', async () => {
  logger.error('the end')
  await logger.flush()
  process.exit(0)
})
process.stdin.resume()
