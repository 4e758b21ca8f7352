import { radiusCommand } from './radius.ts'

export const georadiusbymember = radiusCommand('GEORADIUSBYMEMBER', 'member', '3.2.0')
