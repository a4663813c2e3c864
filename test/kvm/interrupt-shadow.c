// Preloaded into a backup's QEMU: each load finds every vCPU in an interrupt shadow, as if it had
// been stopped right after STI or MOV SS. Without this, few loads do.
#include <linux/kvm.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

int ioctl(int fd, unsigned int request, void* argument) {
  // Only a reset or a load sets the APIC.
  if (request == KVM_SET_LAPIC) {
    struct kvm_vcpu_events events = {0};
    if (syscall(SYS_ioctl, fd, KVM_GET_VCPU_EVENTS, &events) != 0) abort();
    events.interrupt.shadow = KVM_X86_SHADOW_INT_MOV_SS;
    if (syscall(SYS_ioctl, fd, KVM_SET_VCPU_EVENTS, &events) != 0) abort();
  }
  return (int)syscall(SYS_ioctl, fd, request, argument);
}
