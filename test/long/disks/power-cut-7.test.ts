import { testPowerCuts } from '../../support/power-cut-rows.js';

testPowerCuts('7.2');
