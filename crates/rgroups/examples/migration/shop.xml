<config xmlns="urn:org:jgroups">
    <TCP bind_addr="127.0.0.1" bind_port="7800" diag.enabled="false"/>
    <TCPPING initial_hosts="127.0.0.1[7800]" port_range="4"/>
    <MERGE3/>
    <FD_SOCK2/>
    <FD_ALL3/>
    <VERIFY_SUSPECT2/>
    <BARRIER/>
    <pbcast.NAKACK2 use_mcast_xmit="false"/>
    <UNICAST3/>
    <pbcast.STABLE/>
    <pbcast.GMS print_local_addr="false"/>
    <UFC/>
    <MFC/>
    <FRAG2/>
    <RSVP timeout="3s"/>
    <pbcast.STATE_TRANSFER/>
</config>
