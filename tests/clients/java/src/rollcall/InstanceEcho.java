package rollcall;

/** The Dubbo service of `register-mode: instance`. */
public interface InstanceEcho extends Echo {}
